#!/bin/bash
# Gets Incus for incus-cluster.sh from the Debian mirror that apt already uses. Needs root on Debian 12 or later.
#
#   incus-packages.sh 6.0   installs Incus 6.0, unless the machine has an Incus
#   incus-packages.sh 7.0   unpacks Incus 7.0 with all that it depends on into a folder, and installs no Incus
#   incus-packages.sh newest    does the same with the newest Incus of Debian unstable and experimental
#   incus-packages.sh lxd-5.0   does the same with Debian's LXD
#
# Prints the folder that holds the version's `usr`; for 6.0 that is `/`. The folder of 7.0 is $INCUS_LAB_CACHE/incus-7.0
# (default: .work/ of the checkout) and is unpacked once. The machine's own list of sources stays as it is.
set -euo pipefail

CACHE=${INCUS_LAB_CACHE:-$(cd "$(dirname "$0")/../.." && pwd)/.work}
KEYRING=/usr/share/keyrings/debian-archive-keyring.gpg
# What incus-cluster.sh runs outside of the members, as PROGRAM:PACKAGE.
TOOLS=(/bin/busybox:busybox-static ip:iproute2 jq:jq curl:curl xz:xz-utils openssl:openssl pgrep:procps python3:python3)
# What a member with an unpacked `usr` runs besides Incus: the programs that Incus calls, and the stand-in for LVM.
UNPACKED=(bash dash coreutils util-linux mount grep sed findutils procps libc-bin iproute2 iputils-ping e2fsprogs btrfs-progs
  nftables tar gzip xz-utils python3)

die() { echo "error: $*" >&2; exit 1; }
online() { "$(dirname "$0")/online" "$@"; }
logged() { online "$@" >>"$LOG" 2>&1 || { tail -5 "$LOG" >&2; die "$1 failed; see $LOG"; }; }

mirror() {
  local uri
  # shellcheck disable=SC2016 # apt-get replaces it
  uri=$(apt-get indextargets --format '$(SITE)' 'Origin: Debian' 'Label: Debian' 'Created-By: Packages' 2>/dev/null | sed -n 1p)
  [ -n "$uri" ] || uri=$(cat /etc/apt/sources.list.d/*.sources /etc/apt/sources.list /etc/apt/sources.list.d/*.list 2>/dev/null |
    awk '/^(URIs:|deb )/ {for (i = 2; i <= NF; i++) if ($i ~ /\/debian\/?$/ && !found++) print $i}') || true
  [ -n "$uri" ] || die "apt has no Debian mirror among its sources"
  echo "$uri"
}

# sources SUITES: an entry for apt's list of sources.
sources() {
  local uri
  uri=$(mirror) || exit 1
  printf 'Types: deb\nURIs: %s\nSuites: %s\nComponents: main\nSigned-By: %s\n' "$uri" "$1" "$KEYRING"
}

install_tools() {
  local tool missing=()
  for tool in "${TOOLS[@]}"; do command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}"); done
  [ ${#missing[@]} -gt 0 ] || return 0
  online apt-get -q update >>"$LOG" 2>&1 || true
  logged apt-get -qy -o DPkg::Lock::Timeout=300 install --no-install-recommends "${missing[@]}"
}

has_incus() {
  command -v incus >/dev/null && { [ -x /usr/libexec/incus/incusd ] || [ -x /usr/lib/incus/incusd ] ||
    [ -x /opt/incus/bin/incusd ] || command -v incusd >/dev/null; }
}

# Debian 12 has Incus in its backports only.
install_incus() {
  local parts=$CACHE/incus-sources
  local apt=(apt-get -q -o "Dir::Etc::sourceparts=$parts" -o DPkg::Lock::Timeout=300)
  mkdir -p "$parts"
  cp /etc/apt/sources.list.d/*.sources /etc/apt/sources.list.d/*.list "$parts/" 2>/dev/null || true
  sources bookworm-backports >"$parts/apelora-backports.sources"
  online "${apt[@]}" update >>"$LOG" 2>&1 || true
  # The package wants to start its service; policy-rc.d keeps it from doing so.
  if [ ! -e /usr/sbin/policy-rc.d ]; then
    trap 'rm -f /usr/sbin/policy-rc.d' EXIT
    printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
    chmod 755 /usr/sbin/policy-rc.d
  fi
  logged "${apt[@]}" install -y --no-install-recommends -t bookworm-backports incus-base incus-client e2fsprogs
}

# unpack_incus ROOT SUITES PACKAGE...: uses an apt that believes that nothing is installed, so it downloads every dependency. No package's
# scripts run. ROOT appears only when it is complete.
unpack_incus() {
  local new=$1.new state=$1.apt package
  local apt=(apt-get -q -o Dir::Etc::sourcelist=/dev/null -o "Dir::Etc::sourceparts=$state/sources"
    -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state" -o APT::Sandbox::User=root
    -o "Dir::Etc::preferences=$state/preferences")
  rm -rf "$new" "$state"
  mkdir -p "$new" "$state"/{sources,lists/partial,archives/partial}
  : >"$state/status"
  # As high as unstable, so that the newer version wins.
  printf 'Package: incus*\nPin: release a=experimental\nPin-Priority: 500\n' >"$state/preferences"
  sources "$2" >"$state/sources/incus.sources"
  logged "${apt[@]}" update
  logged "${apt[@]}" install -y --download-only --no-install-recommends "${@:3}" "${UNPACKED[@]}"
  for package in "$state"/archives/*.deb; do logged dpkg-deb --extract "$package" "$new"; done
  rm -rf "$state" "$new"/usr/share/{doc,locale,man}
  mv "$new" "$1"
}

case ${1:-} in
  6.0) root=/ ;;
  7.0 | newest) root=$CACHE/incus-$1 ;;
  lxd-5.0) root=$CACHE/lxd-5.0 ;;
  *) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "$0" >&2; exit 2 ;;
esac
export DEBIAN_FRONTEND=noninteractive
mkdir -p "$CACHE"
LOG=$CACHE/incus-packages.log
# Labs that start at the same time take turns: apt waits for nobody when it updates its lists.
exec 9>"${TMPDIR:-/tmp}/apelora-incus-install.lock"
flock -w 600 9 || die "another lab installs Incus and does not end"
install_tools
case $1 in
  6.0) has_incus || install_incus ;;
  7.0) [ -d "$root" ] || unpack_incus "$root" 'trixie trixie-backports' incus-base/trixie-backports incus-client/trixie-backports ;;
  newest) [ -d "$root" ] || unpack_incus "$root" 'sid experimental' incus-base incus-client ;;
  lxd-5.0) [ -d "$root" ] || unpack_incus "$root" trixie lxd lxd-client ;;
esac
echo "$root"
