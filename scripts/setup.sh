#!/usr/bin/env bash
# Brings what this machine lacks for a verb of the Makefile, after saying so, and runs it:
# scripts/setup.sh run, scripts/setup.sh test. For Debian and Ubuntu; elsewhere it names what is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=scripts/prerequisites.sh
source scripts/prerequisites.sh
# An earlier run may have installed rustup.
PATH=$PATH:$HOME/.cargo/bin
verb=${1:?which verb of the Makefile? Such as: scripts/setup.sh run}

packages=()
# want PROGRAM PACKAGE…
want() { command -v "$1" >/dev/null || packages+=("${@:2}"); }

apt_get() {
  local as_root=()
  ((EUID == 0)) || as_root=(sudo)
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Use-Pty=0 "$@"
}

install() {
  (($#)) || return 0
  echo "Installing $* with apt-get, and what they need." >&2
  apt_get install -y --no-install-recommends "$@" >/dev/null
}

# The package that has a new enough Rust: Debian has a newer one beside its own, for browsers.
packaged_rust() {
  local name version
  for name in cargo cargo-web; do
    version=$(apt-cache show --no-all-versions "$name" 2>/dev/null | sed -n 's/^Version: //p')
    if dpkg --compare-versions "$version" ge "$rust_version"; then
      echo "$name"
      return
    fi
  done
}

want make make
want cc gcc libc6-dev
want curl curl ca-certificates
if [[ $verb != run ]]; then has_go || packages+=(golang-go); fi
if [[ $verb == packages || $verb == kubelet ]]; then
  want python3 python3
  [[ -e /usr/share/zoneinfo/Asia/Tokyo ]] || packages+=(tzdata)
fi
if [[ $verb == lint || $verb == verify || $verb == chart || $verb == clients || $verb == versus ]]; then
  python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
fi
if [[ $verb == versus || $verb == random-ops || $verb == chaos ]]; then
  want unshare util-linux
  want ip iproute2
  want nft nftables
fi
if [[ $verb == kubelet ]]; then
  want qemu-system-x86_64 qemu-system-x86
  want debootstrap debootstrap
  want mke2fs e2fsprogs
  want ip iproute2
  want openssl openssl
fi
if [[ $verb == installs || $verb == operations ]]; then
  want debootstrap debootstrap
  want systemd-nspawn systemd-container
  want ip iproute2
fi
if [[ $verb == readme-test ]]; then
  want python3 python3
  want debootstrap debootstrap
  want slirp4netns slirp4netns
fi
if [[ $verb == clients ]]; then
  want ip iproute2
  want npm npm
  want javac default-jdk-headless
  want mvn maven
fi
if [[ $verb == patroni ]]; then
  compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || packages+=(postgresql)
  /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
  want strace strace
  want ip iproute2
fi
if [[ $verb == release-check ]]; then
  want git git
  want ip iproute2
fi
if [[ $verb == power-cut ]]; then
  want mkfs.ext4 e2fsprogs
  want mkfs.xfs xfsprogs
fi
if [[ $verb == power-cut || $verb == torn-writes ]]; then
  want python3 python3
  want strace strace
  want ip iproute2
fi
if command -v apt-get >/dev/null; then
  if ((${#packages[@]})) || ! has_rust; then apt_get update; fi
  read -ra rust <<<"$(has_rust || packaged_rust)"
  install "${packages[@]}" "${rust[@]}"
  if ! has_rust; then
    echo "Installing Rust with rustup, from https://rustup.rs, in ~/.cargo and ~/.rustup." >&2
    curl -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal
    PATH=$HOME/.cargo/bin:$PATH
  fi
  # The program that is deployed is compiled twice: LLVM's tools read what the first one has learned.
  if [[ $verb == release || $verb == packages ]] && ! llvm_profdata >/dev/null; then
    apt_get update
    install "llvm-$(llvm_version)"
  fi
fi

if [[ $verb == lint || $verb == verify ]] && ! { cargo fmt --version && cargo clippy --version; } &>/dev/null; then
  if command -v rustup >/dev/null; then
    rustup component add rustfmt clippy
  elif command -v apt-get >/dev/null; then
    apt_get update
    if [[ $(packaged_rust) == cargo-web ]]; then install rustfmt-web rust-web-clippy; else install rustfmt rust-clippy; fi
  fi
fi

need make make
need cc gcc
need_cargo
if [[ $verb != run ]]; then need_go; fi
all_there
exec make "$@"
