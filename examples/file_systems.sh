#!/bin/sh
# File systems: the name of a lock is the path of a file.
#
# Readers share the lock of a path, a writer holds it alone, and a rename holds both paths at once. The locks are advisory: a program
# that does not ask for them is not kept out, and the lock of a directory does not cover its files.
#
# Prints: every reader found a whole file
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

write_file() {
    redlockd lock "examples/srv/$1" -- sh -c 'printf begin >"$0"; sleep 0.05; echo " end" >>"$0"' "$1"
}

read_file() {
    redlockd lock "examples/srv/$1" --shared -- sh -c '[ ! -e "$0" ] || cat "$0" >>read' "$1"
}

rename_file() {
    id=$(head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n')
    keys="\"keys\":[\"examples/srv/$1\",\"examples/srv/$2\"]"
    curl -sf -H 'Content-Type: application/json' -d "{$keys,\"ttl\":\"30s\",\"wait\":\"30s\",\"lease_id\":\"$id\"}" "$REDLOCKD_SERVER/locks" |
        grep -q '"lease_id"' || { echo "not acquired: $1 and $2" >&2; exit 1; }
    mv "$1" "$2"
    curl -sfL --max-redirs 0 -o /dev/null -X DELETE -H "Lease-Id: $id" -G --data-urlencode "key=examples/srv/$1" --data-urlencode "key=examples/srv/$2" "$REDLOCKD_SERVER/locks"
}

write_file draft
for time in 1 2 3; do write_file draft & read_file draft & read_file draft & done
wait
rename_file draft final & rename=$!
read_file final
wait "$rename"
read_file final
grep -qv '^begin end$' read || echo "every reader found a whole file"
