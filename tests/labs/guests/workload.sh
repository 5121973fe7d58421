#!/bin/busybox sh
# shellcheck shell=dash disable=SC3045
# Process 1 of the container. It appends numbers to its volume, which is mounted with `sync`, and reports each stored
# number to the witness. It starts no process in its loop, which would be slow under emulation.
trap 'exit 0' PWR TERM
read -r start </proc/sys/kernel/random/uuid
number=$(/bin/busybox tail -n 1 /numbers 2>/dev/null)
/bin/busybox mkfifo /dev/never
exec 3>/witness 4<>/dev/never

while number=$((number + 1)) && echo "$number" >>/numbers; do
  echo "${start%%-*} $number" >&3
  read -r -t 0.3 _ <&4
done
while true; do
  echo "${start%%-*} failed" >&3
  read -r -t 0.3 _ <&4
done
