#!/usr/bin/env bash
# `make test-release`: checks the files of `make release`. Usage: run.sh TARGET_DIRECTORY [PART OF A TEST'S NAME..]
#
# This script does what needs the network. The tests then run in namespaces of their own, without one.
set -euo pipefail
cd "$(dirname "$0")/../.."
target=$(realpath "$1")
shift

fail() {
    echo "test-release: $1" >&2
    exit 1
}

[ -f "$target/dist/SHA256SUMS" ] || fail "$target/dist has no release; run make release"
[ "$(id -u) $(uname -m)" = "0 x86_64" ] || fail "the containers need root on an amd64 machine"
for need in mmdebstrap:mmdebstrap qemu-aarch64:qemu-user rpmbuild:rpm ip:iproute2 python3:python3 \
    gpg:gpg gpg-agent:gpg-agent gpgv:gpgv jq:jq curl:curl openssl:openssl; do
    command -v "${need%:*}" >/dev/null || fail "${need%:*} is not on PATH; install it: apt-get install ${need#*:}"
done

# Debian 12, with etcd's packages in the cache of apt. The sources are this machine's, if it runs Debian 12.
tools=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/tools
debian=$tools/debian-12-root-2
if [ ! -d "$debian" ]; then
    sources=()
    if grep -qs bookworm /etc/apt/sources.list.d/debian.sources; then
        sources=(/etc/apt/sources.list.d/debian.sources)
    fi
    rm -rf --one-file-system "$debian.unfinished"
    # shellcheck disable=SC2016 # mmdebstrap sets $1.
    mmdebstrap --quiet --variant=apt --skip=cleanup/apt \
        --include=systemd,systemd-sysv,adduser,curl,libnss-myhostname,openssl,rpm \
        --customize-hook='chroot "$1" apt-get install --yes --download-only etcd-server etcd-client' \
        bookworm "$debian.unfinished" "${sources[@]}"
    mv "$debian.unfinished" "$debian"
fi

# The images of the same programs, so nothing is compiled, and etcd to compare them with.
profile=(--quick)
if [ "$target/x86_64-unknown-linux-gnu/release/released/quorate" -nt "$target/x86_64-unknown-linux-gnu/quick/released/quorate" ]; then
    profile=()
fi
QUORATE_PGO=${QUORATE_PGO:-$(find "$target/dist" -name '*.profdata')} cargo xtask images "${profile[@]}" etcd etcd-shell
cargo xtask tools etcd

work=$(mktemp -d)
cgroup=$(findmnt --types cgroup2 --first-only --noheadings --output TARGET) || fail "systemd needs cgroup v2"
cgroup=$cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)/quorate-release-$$
mkdir "$cgroup"
trap 'rm -rf --one-file-system "$work"; find "$cgroup" -depth -type d -delete' EXIT

if [[ $# = 0 || $* = *cargo* ]]; then
    cargo install --quiet --git "file://$PWD" --rev "$(git rev-parse HEAD)" quorate --locked --profile quick \
        --force --root "$target/installed" --target-dir "$target/installed/build"
    # Without --locked, cargo selects the versions again.
    mkdir "$work/unlocked"
    git archive HEAD | tar --extract --directory "$work/unlocked" --exclude Cargo.lock
    cargo generate-lockfile --quiet --manifest-path "$work/unlocked/Cargo.toml"
fi

export QUORATE_TARGET=$target QUORATE_CACHED_TOOLS=$tools QUORATE_CGROUP=$cgroup TMPDIR=$work
unshare --net --pid --mount-proc --fork --kill-child \
    python3 -B -m unittest discover --start-directory tests/release --verbose "${@/#/-k}"
