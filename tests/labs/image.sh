#!/usr/bin/env bash
# Builds the Containerfile with buildah, without a daemon and without a registry. The image is called `apelora`.
#
#   image.sh DIR PROGRAM     DIR is the store of images, and PROGRAM the command `apelora`, so that nothing is compiled
#
# The base is the Debian 13 of debian.sh. Needs root.
set -euo pipefail
[[ $# -eq 2 ]] || { sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "$0" >&2; exit 2; }
root=$(cd "$(dirname "$0")/../.." && pwd)
rm -rf "$1"
mkdir -p "$1/context/packaging"
dir=$(cd "$1" && pwd)
# The driver vfs copies layers, and works on every file system.
export BUILDAH_ISOLATION=chroot
# The Containerfile installs packages.
buildah() { "$root/tests/labs/online" buildah --root "$dir/root" --runroot "$dir/run" --storage-driver vfs "$@"; }

base=$(buildah from scratch)
cp -a "$("$root/tests/labs/debian.sh" 13)/." "$(buildah mount "$base")"
buildah commit --quiet --rm "$base" base >/dev/null
strip -o "$dir/context/apelora" "$2"
cp -r "$root/packaging/container" "$dir/context/packaging"
buildah build --format docker --pull-never --build-arg BASE=base --build-arg PROGRAM=apelora --tag apelora \
  --file "$root/Containerfile" "$dir/context" >"$dir/build.log" 2>&1 || { tail -n 20 "$dir/build.log" >&2; exit 1; }
