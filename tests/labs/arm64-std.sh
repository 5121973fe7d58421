#!/usr/bin/env bash
# Compiles Rust's standard library for arm64 from Debian's rust-src, on a machine where `rustup target add` does not work.
# Prints the directory to give to rustc as --sysroot. It is built once, in .work/.
#
# Needs the Debian mirror that apt uses, crates.io, and the package gcc-aarch64-linux-gnu. The version of rust-src must be
# that of rust-toolchain.toml. Debian may remove a version that it has superseded.
set -euo pipefail
cd "$(dirname "$0")/../.."

TARGET=aarch64-unknown-linux-gnu
version=$(rustc --version | cut -d ' ' -f 2)
sysroot=$PWD/.work/arm64-std-$version
build=$sysroot.build

die() { echo "arm64-std.sh: $*" >&2; exit 1; }

unpack_source() {
  local mirror wanted
  local options=(-o Dir::Etc::sourcelist="$build/sources.list" -o Dir::Etc::sourceparts=/dev/null -o "Dir::State=$build"
    -o "Dir::Cache=$build" -o APT::Sandbox::User=root)
  # shellcheck disable=SC2016 # apt-get replaces it
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' 'Created-By: Packages' | sed -n 1p)
  [[ -n $mirror ]] || die "apt has no Debian mirror among its sources"
  mkdir -p "$build/lists/partial"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie-backports main" >"$build/sources.list"
  apt-get -qq "${options[@]}" update
  wanted=$(apt-cache "${options[@]}" madison rust-src | awk -v prefix="$version+" 'index($3, prefix) == 1 && !found++ { print $3 }')
  [[ -n $wanted ]] || die "trixie-backports has no rust-src $version; run: rustup target add $TARGET"
  env -C "$build" apt-get -qq "${options[@]}" download "rust-src=$wanted"
  dpkg-deb --extract "$build"/rust-src_*.deb "$build/source"
}

compile() {
  # Without the flag, the library's own dependencies would be visible to the crates that use it.
  RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Zforce-unstable-if-unmarked CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
    cargo build --quiet --release --target "$TARGET" --target-dir "$build/target" --features backtrace,panic-unwind \
    --manifest-path "$build/source/usr/src/rustc-$version/library/sysroot/Cargo.toml"
  mkdir -p "$build/sysroot/lib/rustlib/$TARGET/lib"
  cp "$build/target/$TARGET"/release/build/*/*/out/*.{rlib,rmeta} "$build/sysroot/lib/rustlib/$TARGET/lib"
}

if [[ ! -d $sysroot ]]; then
  rm -rf "$build"
  unpack_source >&2
  compile >&2
  mv "$build/sysroot" "$sysroot"
  rm -rf "$build"
fi
echo "$sysroot"
