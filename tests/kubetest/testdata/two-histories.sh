#!/usr/bin/env bash
# Writes the backups of a member whose volume is rolled back, with the programs in BIN:
#   two-histories.sh BIN OUTPUT PORT [FLAG OF quorate-backup..]
# two-histories-1 has format 1, of commit 6400519. two-histories-2 has format 2, and 32 times `a` as its key.
set -euo pipefail
bin=$1 output=$2 url=http://127.0.0.1:$3 peer=http://127.0.0.1:$(($3 + 1)) dir=$(mktemp -d)
flags=(--store="$dir" --directory=d --endpoints="$url" "${@:4}")
trap 'kill $(jobs -p); wait; rm -r "$dir"' EXIT
export ETCDCTL_ENDPOINTS=$url

start() {
  "$bin/quorate" --data-dir="$dir/data" --listen-client-urls="$url" --advertise-client-urls="$url" \
    --listen-peer-urls="$peer" --initial-advertise-peer-urls="$peer" --initial-cluster="default=$peer" 2>"$dir/log" &
  member=$!
  until etcdctl get a 2>"$dir/get"; do sleep 0.2; done
}
archive() { "$bin/quorate-backup" archive "${flags[@]}" --interval-ms=100 & archiver=$!; sleep 3; }
stop() { kill "$1"; wait "$1" || true; }
put() { etcdctl put "$@"; sleep 1; }

start; archive
put base 1; put base 2
"$bin/quorate-backup" save "${flags[@]}" --name=old
stop $member; cp -R "$dir/data" "$dir/copy"; start; sleep 3
lease=$(etcdctl lease grant 900 | cut -d ' ' -f 2)
put /leased 1 --lease="$lease"; put /x 1; put /z 1; put /x 2
# Revision 8 is archived after the end of its lease.
stop $archiver; put /leased 2 --lease="$lease"; etcdctl lease revoke "$lease"; archive; stop $archiver

stop $member; rm -r "$dir/data"; mv "$dir/copy" "$dir/data"; start; archive
put /y 1; put /y 2
"$bin/quorate-backup" save "${flags[@]}" --name=new
put /y 3; stop $archiver
cp -R "$dir/d" "$output"
