#!/bin/busybox sh
# shellcheck shell=dash disable=SC2123,SC3045
# Process 1 of the container. Each start counts on from the one before, in two files of its own: it syncs the first, and
# leaves the second to the kernel, so that a page is always dirty. A client gets the last synced line by HTTP.
# ledger.py reads the files from outside. They are overwritten in place, so each stays in its block of the disk.
trap 'exit 0' PWR TERM
# Its own programs need no links.
PATH=
mkfifo /dev/never
exec 4<>/dev/never

# entry KIND START FOUND NUMBER
entry() { printf 'LEDGER %s %d %10d %10d\n' "$@"; }

if [ ! -e /synced.1 ]; then
  for start in 1 2 3 4 5 6; do
    for kind in synced cached; do entry "$kind" "$start" 0 0 >"/$kind.$start"; done
  done
  sync -f /
fi
start=1 found=0
while read -r _ _ _ _ number <"/synced.$start" && [ "$number" != 0 ]; do start=$((start + 1)) found=$number; done

ip link set eth0 up
ip address add 198.18.4.13/24 dev eth0
ip route add default via 198.18.4.1
mkdir /dev/www
httpd -h /dev/www

number=$found
while number=$((number + 1)); do
  for kind in synced cached; do entry "$kind" "$start" "$found" "$number" 1<>"/$kind.$start"; done
  sync -d "/synced.$start" && entry synced "$start" "$found" "$number" 1<>/dev/www/index.html
  read -r -t 1 _ <&4
done
