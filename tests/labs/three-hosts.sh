#!/bin/bash
# Three to nine "hosts" on one machine, each with its own network, processes, users and MariaDB, for tests. On each, the
# package's programs and units run as on a real host. Needs root, and Debian 12's packages mariadb-server, mariadb-backup,
# galera-4, socat, openssl, nftables and iproute2.
#
#   three-hosts.sh make N PROGRAM      creates hosts 1 to N that run this `apelora`, with host agents and without any database
#   three-hosts.sh remove              ends all processes and deletes everything
#   three-hosts.sh off I...            power cut of these hosts at the same moment: silent first, then all processes are gone
#   three-hosts.sh on I...             power back: the enabled services start
#   three-hosts.sh cut I [J|in|out]    drops the packets of host I: all, those of host J, or one direction
#   three-hosts.sh heal I              undoes every cut of host I
#   three-hosts.sh in I COMMAND...     runs a command on host I, as root
#   three-hosts.sh outside COMMAND...  runs a command beside the hosts, at NET.1
#
# Host I is named hI and has the address NET.1I. HOSTS_DIR (/tmp/apelora-hosts), HOSTS_TAG (ah, prefix of the namespaces) and
# HOSTS_NET (198.18.254, inside the namespaces only) allow a second lab. The files of host I are in HOSTS_DIR/hI, the logs of its
# services in HOSTS_DIR/hI/log.
#
# With HOSTS_DISKS=1, each host has its database on a file system of its own, whose unsynced data a power cut drops. That
# of host 1 is in memory, and so faster than the others. This needs loop devices and python3.
set -eu -o pipefail

DIR=${HOSTS_DIR:-/tmp/apelora-hosts} TAG=${HOSTS_TAG:-ah} NET=${HOSTS_NET:-198.18.254}
ROOT=$(cd "$(dirname "$0")/../.." && pwd)

die() { echo "three-hosts.sh: $*" >&2; exit 1; }
hosts() { seq 1 "$(cat "$DIR/hosts" 2>/dev/null || echo 0)"; }
# The first process of a host; all others end with it.
first() { cat "$DIR/h$1/first" 2>/dev/null; }
is_on() { local pid; pid=$(first "$1") && [[ -n $pid && -e /proc/$pid/ns/pid ]]; }
has_disks() { [[ -n ${HOSTS_DISKS:-} ]]; }
image() { if [[ $1 = 1 ]]; then echo "/dev/shm/apelora-$TAG.img"; else echo "$DIR/h$1/disk.img"; fi; }
inside() { local pid; pid=$(first "$1"); shift; nsenter --target "$pid" --mount --uts --ipc --net --pid "$@"; }

make() {
  local i
  [[ $(id -u) = 0 ]] || die "network namespaces need root"
  [[ ! -e $DIR/hosts ]] || die "$DIR has hosts already; remove them first"
  mkdir -p "$DIR"
  chmod 711 "$DIR"
  echo "$1" >"$DIR/hosts"
  ln -sfn "$(realpath "$2")" "$DIR/apelora"
  ip netns add "${TAG}0"
  ip -n "${TAG}0" link set lo up
  ip -n "${TAG}0" link add br0 type bridge forward_delay 0
  ip -n "${TAG}0" addr add "$NET.1/24" dev br0
  ip -n "${TAG}0" link set br0 up
  for i in $(hosts); do
    ip netns add "$TAG$i"
    ip link add "p$i" netns "${TAG}0" type veth peer name eth0 netns "$TAG$i"
    ip -n "${TAG}0" link set "p$i" master br0 up
    ip -n "$TAG$i" link set lo up
    ip -n "$TAG$i" addr add "$NET.1$i/24" dev eth0
    ip -n "$TAG$i" link set eth0 up
    files "$i"
    power_on "$i"
  done
  introduce_agents
  for i in $(hosts); do inside "$i" env PATH="/run/bin:$PATH" systemctl enable --now apelora-agent; done
}

# Gives the agents a shared configuration that has only the hosts, so that the tests can edit every other file.
introduce_agents() {
  local i pem key host items=''
  for i in $(hosts); do
    pem=$DIR/h$i/agent/identity.pem
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=agent -keyout - >"$pem" 2>/dev/null
    key=$(openssl x509 -in "$pem" -outform DER | openssl dgst -sha256 -binary | od -An -tu1 -N16 | xargs | tr ' ' ,)
    host='{"address":"'$NET.1$i:7385'","key":['$key'],"role":"worker","incus_url":null,"account":""}'
    items+=",\"host/h$i\":\"${host//\"/\\\"}\""
  done
  for i in $(hosts); do
    printf '{"name":"h%s","version":{"installation":"lab","number":1,"digest":"","digest_key":"","items":{%s},"changed":{}}}' \
      "$i" "${items#,}" >"$DIR/h$i/agent/configuration.json"
  done
}

# files I: the folders that a host does not share with this machine.
files() {
  local own=$DIR/h$1
  if has_disks; then
    mkdir -p "$own/disk"
    truncate --size 2G "$(image "$1")"
    mkfs.ext4 -q -b 4096 "$(image "$1")"
    mount -o loop "$(image "$1")" "$own/disk"
    mkdir "$own"/disk/{mysql,galera,backups}
    ln -s "$own"/disk/{mysql,galera,backups} "$own"
  fi
  mkdir -p "$own"/{etc,run,mysql,apelora,galera,backup-notes,backups,tmp,log,enabled}
  chmod 1777 "$own/tmp"
  # The services cannot announce themselves there, so the agent stores no report in the database.
  mkdir -m 700 "$own/agent"
  cp -a /etc/. "$own/etc"
  rm -rf "$own/etc/apelora" "$own"/etc/mysql/apelora.pem "$own"/etc/mysql/mariadb.conf.d/90-apelora.cnf "$own"/etc/systemd/system/mariadb.service.d
  mkdir -p "$own/etc/apelora"
  install -m 600 "$ROOT"/packaging/debian/*.env "$own/etc/apelora"
  echo 'auth_strategy = "noauth"' >"$own/etc/apelora/apelora.toml"
  cp -r "$ROOT/packaging/systemd" "$own/units"
  sed -i '/^apelora/d' "$own"/etc/{passwd,group}
  printf '%s\n' "apelora:x:861:861::/var/lib/apelora:/usr/sbin/nologin" "apelora-worker:x:862:862::/var/lib/apelora:/usr/sbin/nologin" >>"$own/etc/passwd"
  printf '%s\n' "apelora:x:861:apelora-worker" "apelora-worker:x:862:" >>"$own/etc/group"
  printf '%s\n' "127.0.0.1 localhost h$1" >"$own/etc/hosts"
  echo "h$1" >"$own/etc/hostname"
  chown 861:861 "$own/apelora"
  chown mysql:mysql "$own/mysql"
  if [[ $1 = 1 ]]; then
    # A starting MariaDB deletes all temporary tables in its TMPDIR, including those of other servers.
    TMPDIR=$own/tmp mariadb-install-db --no-defaults --user=mysql --datadir="$own/mysql" --auth-root-authentication-method=socket \
      --skip-test-db >"$own/log/install" 2>&1 || die "see $own/log/install"
  else
    cp -a "$DIR/h1/mysql/." "$own/mysql"
  fi
}

power_on() {
  local own=$DIR/h$1
  rm -rf "${own:?}"/run/*
  mkdir -p "$own"/run/{mysqld,bin,lock}
  chown mysql:mysql "$own/run/mysqld"
  install -m 755 "$ROOT/tests/labs/systemctl" "$own/run/bin"
  ln -s apelora "$own/run/bin/apelora-galera"
  : >"$own/run/bin/apelora"
  # shellcheck disable=SC2016 # the inner shell's
  ip netns exec "$TAG$1" unshare --mount --uts --ipc --pid --fork --mount-proc setsid bash -c '
    own=$1
    mount --bind "$(realpath "$2/apelora")" "$own/run/bin/apelora"
    mkdir -p /var/lib/apelora /var/lib/apelora-agent /var/lib/apelora-galera /var/lib/apelora-backup /var/backups
    mount --bind "$own/apelora" /var/lib/apelora
    mount --bind "$own/agent" /var/lib/apelora-agent
    mount --bind "$own/galera" /var/lib/apelora-galera
    mount --bind "$own/backup-notes" /var/lib/apelora-backup
    mount --bind "$own/backups" /var/backups
    mount --bind "$own/mysql" /var/lib/mysql
    # These copies would keep the old disks of other hosts alive.
    findmnt --raw --noheadings --output TARGET | grep "/h[0-9]/disk$" | xargs -r umount --lazy
    mkdir -p "$own/run/host"
    mount --bind "$own" "$own/run/host"
    mount --bind "$own/etc" /etc
    mount --rbind "$own/run" /run
    mount --bind "/run/host/tmp" /tmp
    hostname "${own##*/}"
    touch /run/up
    while :; do sleep 1000 & wait $! || true; done' first "$own" "$DIR" </dev/null >>"$own/log/first" 2>&1 &
  local outer=$! tries
  disown
  for ((tries = 0; tries < 200; tries++)); do
    [[ ! -e $own/run/up ]] || break
    sleep 0.05
  done
  [[ -e $own/run/up ]] || die "host $1 did not start; see $own/log/first"
  # `ip netns exec` and `unshare` are one process; its child is the first one of the host.
  tr -d ' ' <"/proc/$outer/task/$outer/children" >"$own/first"
  ip -n "${TAG}0" link set "p$1" up
}

# Stops the file systems at once, without flushing their journals (EXT4_IOC_SHUTDOWN).
stop_disks() {
  python3 - "$DIR" "$@" <<'PYTHON'
import fcntl, os, struct, sys
for disk in [os.open(f"{sys.argv[1]}/h{host}/disk", os.O_RDONLY) for host in sys.argv[2:]]:
    fcntl.ioctl(disk, 0x8004587D, struct.pack("I", 2))
PYTHON
}

# Other mount namespaces may still hold the old file system, so the host gets a copy of what has reached its disk.
remount_disk() {
  cp --sparse=always "$(image "$1")" "$(image "$1").new"
  umount --lazy "$DIR/h$1/disk"
  mv "$(image "$1").new" "$(image "$1")"
  mount -o loop "$(image "$1")" "$DIR/h$1/disk"
}

end_processes() {
  local i pid
  for i; do ip -n "${TAG}0" link set "p$i" down; done
  for i; do ! is_on "$i" || kill -KILL "$(first "$i")"; done
  for i; do
    pid=$(first "$i") || continue
    while [[ -n $pid && -e /proc/$pid/ns/pid ]]; do sleep 0.02; done
    rm -f "$DIR/h$i/first"
  done
}

power_off() {
  local i
  ! has_disks || stop_disks "$@"
  end_processes "$@"
  for i; do ! has_disks || remount_disk "$i"; done
}

remove() {
  local i
  # shellcheck disable=SC2046 # one word each
  [[ -z $(hosts) ]] || end_processes $(hosts) || true
  for i in $(hosts); do ! has_disks || { umount --lazy "$DIR/h$i/disk" || true; rm -f "$(image "$i")"; }; done
  for i in 0 $(hosts); do ip netns del "$TAG$i" 2>/dev/null || true; done
  rm -rf "${DIR:?}"
}

command=${1:-}
[[ $# = 0 ]] || shift
case $command in
  make) make "$@" ;;
  remove) remove ;;
  off) power_off "$@" ;;
  on)
    for i; do power_on "$i"; done
    for i; do inside "$i" env PATH="/run/bin:$PATH" systemctl boot; done ;;
  cut)
    in='iifname "eth0" drop' out='oifname "eth0" drop'
    case ${2:-} in
      '') ;; in) out='' ;; out) in='' ;;
      *) in="ip saddr $NET.1$2 drop" out="ip daddr $NET.1$2 drop" ;;
    esac
    ip netns exec "$TAG$1" nft "add table inet cut; add chain inet cut in { type filter hook input priority 0; }
      add chain inet cut out { type filter hook output priority 0; }
      ${in:+add rule inet cut in $in}
      ${out:+add rule inet cut out $out}" ;;
  heal) ip netns exec "$TAG$1" nft delete table inet cut 2>/dev/null || true ;;
  in) host=$1 && shift && inside "$host" env PATH="/run/bin:$PATH" "$@" ;;
  outside) exec ip netns exec "${TAG}0" "$@" ;;
  *) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "$0"; exit 2 ;;
esac
