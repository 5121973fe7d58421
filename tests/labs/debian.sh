#!/usr/bin/env bash
# Makes a Debian system in a folder of .work/, once, and prints that folder. Tests change only copies or overlays of it.
#
#   debian.sh 12|13         the smallest system
#   debian.sh 12|13 host    what a server with Incus has besides: systemd, ssh, iproute2, nftables. Its apt has the packages
#                           of the replicated database in its cache, and installs them without a network
#
# Needs root and debootstrap. The packages come from the mirror that this machine's apt uses.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin

CACHE=$(cd "$(dirname "$0")/../.." && pwd)/.work
HOST=(systemd systemd-sysv dbus iproute2 nftables ca-certificates openssh-server openssh-client)
DATABASE=(mariadb-server mariadb-backup galera-4 socat)

die() { echo "debian.sh: $*" >&2; exit 1; }
# With the machine's network, because these commands download.
logged() { "$(dirname "$0")/online" "$@" >>"$LOG" 2>&1 || { tail -n 20 "$LOG" >&2; die "$1 failed; see $LOG"; }; }

# apt_in ROOT ARGUMENT...
apt_in() {
  # shellcheck disable=SC2016 # the inner shell's
  logged env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive \
    unshare --mount sh -c 'mount -t proc proc "$0/proc" && exec chroot "$0" apt-get -qy "$@"' "$@"
}

smallest() {
  local mirror
  # shellcheck disable=SC2016 # apt-get fills these in
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' 'Created-By: Packages' | sed -n 1p)
  [[ -n $mirror ]] || die "this machine's apt knows no mirror of Debian; run apt-get update"
  DPKG_FORCE=unsafe-io logged debootstrap --variant=minbase "$SUITE" "$1" "$mirror"
  printf '%s\n' force-unsafe-io 'path-exclude=/usr/share/locale/*' >"$1/etc/dpkg/dpkg.cfg.d/test"
  # How this machine reaches the mirror.
  cp /etc/hosts "$1/etc/hosts"
  apt-config dump | grep -E '^Acquire::(Check-|https?::Proxy)' >"$1/etc/apt/apt.conf.d/mirror" || true
  apt_in "$1" clean
  apt_in "$1" update
}

host() {
  cp -a "$CACHE/debian-$VERSION" "$1"
  apt_in "$1" install --no-install-recommends "${HOST[@]}"
  apt_in "$1" clean
  apt_in "$1" install --download-only "${DATABASE[@]}"
  echo "${HOST[*]} ${DATABASE[*]}" >"$1/.packages"
}

# once FOLDER FUNCTION: the folder appears only when it is complete.
once() {
  [[ ! -d $1 ]] || return 0
  rm -rf "$1.new"
  "$2" "$1.new"
  mv "$1.new" "$1"
}

VERSION=${1:-}
case $VERSION:${2:-} in
  12: | 12:host) SUITE=bookworm ;;
  13: | 13:host) SUITE=trixie ;;
  *) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "$0" >&2 && exit 2 ;;
esac
mkdir -p "$CACHE"
LOG=$CACHE/debian-$VERSION.log
exec 9>"$CACHE/debian-$VERSION.lock"
flock 9
once "$CACHE/debian-$VERSION" smallest
if [[ -n ${2:-} ]]; then
  [[ $(cat "$CACHE/debian-$VERSION-host/.packages" 2>/dev/null) = "${HOST[*]} ${DATABASE[*]}" ]] || rm -rf "$CACHE/debian-$VERSION-host"
  once "$CACHE/debian-$VERSION-host" host
fi
echo "$CACHE/debian-$VERSION${2:+-host}"
