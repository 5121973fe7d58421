#!/usr/bin/env bash
# Lets root run its build of the Rust tests as an ordinary user on a minimal system.
#
#   unprivileged.sh start DIR            creates the mount namespace; call it in the repository's root
#   unprivileged.sh run DIR TEST-BINARY [ARGUMENT...]   the target runner for cargo or nextest
#   unprivileged.sh stop DIR             removes the namespace; DIR may be deleted then
#
# A test runs as `nobody`, without database URLs and with at most 1,024 open files. It can reach the checkout and the Rust
# toolchain even below a private directory such as /root. In the checkout it can write only to target/tmp, and the system's
# directories contain only PROGRAMS. Ignored tests have further requirements, so they run as the caller.
set -euo pipefail

# From the packages bash, coreutils, dash, grep, sed and util-linux, which every Debian system has.
PROGRAMS=(bash cat chmod env grep head ls mkfifo mv rm sed seq setsid sh sleep sort tac tail tee touch tr true false yes)
NOBODY=65534

usage() { sed -n '2,6s/^# \{0,1\}//p' "$0" >&2; exit 2; }

# Prints the outermost directory above a path that other users cannot enter, if there is one.
private_ancestor() {
  local path=$1 found=''
  while path=${path%/*} && [[ -n $path ]]; do
    [[ $(stat -L -c %A "$path") = *[xt] ]] || found=$path
  done
  echo "$found"
}

# Covers the private directories above the given paths with empty ones, and mounts only these paths back.
expose() {
  local path ancestor hidden=()
  for path in "$@"; do
    [[ -n $(private_ancestor "$path") ]] || continue
    bind "$path" "$dir/exposed$path"
    hidden+=("$path")
  done
  for path in "${hidden[@]}"; do
    ancestor=$(private_ancestor "$path")
    [[ -z $ancestor ]] || mount -t tmpfs -o mode=755 none "$ancestor"
    bind "$dir/exposed$path" "$path"
  done
}

# bind SOURCE TARGET: creates the mount point if necessary.
bind() {
  mkdir -p "${2%/*}"
  if [[ -d $1 ]]; then mkdir -p "$2"; else touch "$2"; fi
  mount --bind "$1" "$2"
}

# Runs in the new namespace, and then keeps it alive.
hold() {
  local checkout=$PWD toolchain program directory
  umask 022
  mkdir -p "$dir/bin" "$dir/empty" target/tmp
  install -d -o "$NOBODY" -g "$NOBODY" "$dir/home" "$dir/tmp"
  for program in "${PROGRAMS[@]}"; do cp "$(type -P "$program")" "$dir/bin/$program"; done
  # One test module runs `cargo metadata`.
  toolchain=$(rustup show home 2>/dev/null || rustc --print sysroot)
  expose "$checkout"/* "$checkout/.cargo" "$(realpath target)" "$toolchain"
  mount --bind "$dir/tmp" "$checkout/target/tmp"
  for directory in /usr/local/bin /usr/local/sbin /usr/sbin; do
    [[ ! -d $directory || -L $directory ]] || mount --bind "$dir/empty" "$directory"
  done
  mount --bind "$dir/bin" /usr/bin
  echo $$ >"$dir/pid"
  exec /usr/bin/env sleep infinity
}

start() {
  chmod 755 "$dir"
  # `hold` is no verb of this script, because it must never run outside a new namespace.
  unshare --mount --propagation slave bash -euc "$(declare -p PROGRAMS NOBODY dir && declare -f); hold" </dev/null >&2 &
  until [[ -s $dir/pid ]]; do
    kill -0 $! 2>/dev/null || exit 1
    sleep 0.05
  done
}

run() {
  local pid
  [[ " $* " != *" --ignored "* ]] || exec "$@"
  read -r pid <"$dir/pid"
  ulimit -S -n 1024
  exec nsenter --target "$pid" --mount --setuid "$NOBODY" --setgid "$NOBODY" \
    /usr/bin/env --chdir "$PWD" -u APELORA_TEST_POSTGRES_URL -u APELORA_TEST_MARIADB_URL -u TMPDIR \
    PATH=/usr/bin HOME="$dir/home" USER=nobody LOGNAME=nobody "$@"
}

stop() {
  [[ ! -s $dir/pid ]] || kill "$(cat "$dir/pid")"
  rm -f "$dir/pid"
}

[[ $# -ge 2 ]] || usage
dir=$2
case $1 in
  start | stop) "$1" ;;
  run) run "${@:3}" ;;
  *) usage ;;
esac
