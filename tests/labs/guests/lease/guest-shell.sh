#!/bin/bash
# Runs the lab's scripts on the emulated member. Each line is a script, and its answer the status and the output, in Base64.
modprobe virtio_console
until [[ -e /dev/hvc0 ]]; do sleep 0.1; done
exec <>/dev/hvc0 >&0
stty raw -echo
echo booted
while read -r script; do
  output=$(bash -ec "$(base64 -d <<<"$script")" 2>&1 </dev/null)
  echo "$? $(base64 -w0 <<<"$output")"
done
