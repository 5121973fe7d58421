#!/usr/bin/env bash
# A real Ironic on loopback, with its API and its conductor in one process, and hardware that only pretends.
#
#   ironic.sh start DIR     makes its configuration and its tables the first time, starts it, and waits until it is ready
#   ironic.sh stop DIR      stops it by its process id
#   ironic.sh url DIR       prints its address
#
# IRONIC_PYTHON is the interpreter that has the packages of ironic.txt or ironic-oldest.txt (default: python3).
# IRONIC_DATABASE is an empty database for the first start: mysql+pymysql://USER:PASSWORD@HOST:PORT/NAME or sqlite:///PATH.
# IRONIC_MEASURED=1 at the first start configures it for a benchmark: no authentication, and no polling of power states.
# IRONIC_KEYSTONE at the first start is the address of a keystone.sh, whose users then count instead of those below.
# The users are `admin` and `robot`, both with the password `secret`. DIR/ironic.conf may be changed between two starts. DIR
# keeps the port, which is a free one that was taken at the first start.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
die() { printf 'ironic.sh: %s\n' "$*" >&2; exit 2; }

[[ $# -eq 2 ]] || { sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "$0" >&2; exit 2; }
verb=$1
mkdir -p "$2"
dir=$(cd "$2" && pwd)
python=${IRONIC_PYTHON:-python3}

# The process that the file names, if it is still this Ironic.
running() {
  local pid
  pid=$(cat "$dir/pid" 2>/dev/null) || return 1
  tr '\0' ' ' <"/proc/$pid/cmdline" 2>/dev/null | grep -qF "$dir/ironic.conf" && echo "$pid"
}

write_configuration() {
  # A short interval, so that the conductor's own work on the maintenance flag can be seen.
  local auth=http_basic intervals='power_failure_recovery_interval = 2'
  # Polling 1,000 nodes would take a core from the requests for several seconds of every minute.
  [[ -z ${IRONIC_MEASURED:-} ]] || auth=noauth intervals='sync_power_state_interval = 0'
  [[ -z ${IRONIC_KEYSTONE:-} ]] || auth=keystone
  mkdir -p "$dir"/{state,lock,http,tftp}
  for user in admin robot; do
    echo "$user:\$2b\$05\$s2cUKv74ee1mKpoU3kRiqOKUQScwfzR13pSOplP0F3119A0G..Pbq"
  done >"$dir/htpasswd"
  cat >"$dir/ironic.conf" <<CONF
[DEFAULT]
auth_strategy = $auth
graceful_shutdown_timeout = 1
http_basic_auth_user_file = $dir/htpasswd
rpc_transport = none
host = lab-conductor
my_ip = 127.0.0.1
state_path = $dir/state
tempdir = $dir/state
log_file = $dir/ironic.log
enabled_hardware_types = fake-hardware
enabled_bios_interfaces = fake
enabled_boot_interfaces = fake
enabled_console_interfaces = fake
enabled_deploy_interfaces = fake
enabled_firmware_interfaces = fake
enabled_inspect_interfaces = fake
enabled_management_interfaces = fake
enabled_network_interfaces = noop
enabled_power_interfaces = fake
enabled_raid_interfaces = fake
enabled_rescue_interfaces = fake
enabled_storage_interfaces = fake,noop
enabled_vendor_interfaces = fake
default_network_interface = noop
[api]
host_ip = 127.0.0.1
port = $port
[conductor]
automated_clean = false
$intervals
[database]
connection = ${IRONIC_DATABASE:?}
[deploy]
http_root = $dir/http
[dhcp]
dhcp_provider = none
[fake]
deploy_delay = 1
[oslo_concurrency]
lock_path = $dir/lock
[pxe]
tftp_root = $dir/tftp
tftp_master_path = $dir/tftp/master
instance_master_path = $dir/tftp/instances
images_path = $dir/tftp/images
CONF
  [[ -z ${IRONIC_KEYSTONE:-} ]] || cat >>"$dir/ironic.conf" <<CONF
[keystone_authtoken]
auth_type = password
auth_url = $IRONIC_KEYSTONE
www_authenticate_uri = $IRONIC_KEYSTONE
username = ironic
password = ironic-pw
project_name = service
user_domain_id = default
project_domain_id = default
CONF
}

start() {
  if running >/dev/null; then return 0; fi
  "$python" -c 'import ironic, pymysql' 2>/dev/null ||
    die "$python lacks the packages of $here/ironic.txt: install them, or set IRONIC_PYTHON"
  bin=$(dirname "$(type -P "$python")")
  [[ -s $dir/port ]] || "$python" "$here/../e2e/ports.py" >"$dir/port"
  port=$(cat "$dir/port")
  if [[ ! -e $dir/set-up ]]; then
    write_configuration
    "$bin/ironic-dbsync" --config-file "$dir/ironic.conf" create_schema >"$dir/dbsync.log" 2>&1 ||
      die "the tables cannot be made; see $dir/dbsync.log"
    touch "$dir/set-up"
  fi
  : >"$dir/ironic.log"
  # A process group of its own: it starts others.
  setsid "$bin/ironic" --config-file "$dir/ironic.conf" >"$dir/serve.log" 2>&1 </dev/null &
  echo $! >"$dir/pid"
  for _ in $(seq 1 480); do
    # Its API answers before its conductor knows the drivers.
    if grep -q 'Successfully started conductor' "$dir/ironic.log" && answers; then return 0; fi
    # Not `running`: until the child has called exec, its command line is this script's.
    if ! kill -0 $! 2>/dev/null || grep -q 'Successfully stopped conductor' "$dir/ironic.log"; then
      grep ERROR "$dir/ironic.log" >&2 || tail -n 20 "$dir/serve.log" >&2
      die "Ironic ended; see above and $dir/ironic.log"
    fi
    sleep 0.25
  done
  die "Ironic does not answer; see $dir/ironic.log"
}

answers() {
  "$python" -c 'import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=5)' "http://127.0.0.1:$port/" 2>/dev/null
}

stop() {
  local pid
  pid=$(running) || return 0
  kill -- "-$pid"
  for _ in $(seq 1 80); do
    kill -0 -- "-$pid" 2>/dev/null || break
    sleep 0.25
  done
  ! kill -0 -- "-$pid" 2>/dev/null || kill -KILL -- "-$pid"
  rm -f "$dir/pid"
}

case $verb in
  start) start ;;
  stop) stop ;;
  url) echo "http://127.0.0.1:$(cat "$dir/port")" ;;
  *) die "unknown verb $verb" ;;
esac
