#!/bin/bash
# Runs as incus.service on the emulated member. Host and instance keep sending, and a disk on kernel RBD stays open.
set -e

chatter() {
  # Nothing arrives on this pipe. Reading it is a pause that starts no process.
  exec 9<> <(:)
  while true; do
    for address in 198.18.1.254 fd00:18::254; do echo >"/dev/udp/$address/9"; done 2>/dev/null
    read -rt 0.2 -u 9
  done
}
export -f chatter
bash -c chatter &
ip netns exec instance bash -c chatter &

modprobe rbd
until echo '198.18.1.2:6789 name=admin shared m1 -' >/sys/bus/rbd/add_single_major; do sleep 1; done
# Written pages stay in the cache until the kernel writes them back, or the last user closes the disk.
# shellcheck disable=SC2217 # it only holds the disk open
exec sleep infinity </dev/rbd0
