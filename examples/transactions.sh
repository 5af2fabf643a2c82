#!/bin/sh
# Transactions over several locks: two transfers between the same accounts, in opposite directions.
#
# One request locks both accounts, or none, so the transfers cannot wait for each other for ever. A lock undoes nothing: if a transfer dies
# between its two writes, one of them stays. Use a transaction of your database where you can.
#
# Prints: 200 in all after 20 transfers
set -eu
gateway=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
echo 100 >a
echo 100 >b

transfer() {
    id=$(head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n')
    keys="\"keys\":[\"examples/accounts/$1\",\"examples/accounts/$2\"]"
    curl -sf -H 'Content-Type: application/json' -d "{$keys,\"ttl\":\"30s\",\"wait\":\"30s\",\"lease_id\":\"$id\"}" "$gateway/locks" |
        grep -q '"lease_id"' || { echo "not acquired: $1 and $2" >&2; exit 1; }
    from=$(cat "$1")
    sleep 0.02
    echo $((from - 7)) >"$1"
    echo $(($(cat "$2") + 7)) >"$2"
    echo >>transfers
    curl -sfL --max-redirs 0 -o /dev/null -X DELETE -H "Lease-Id: $id" -G --data-urlencode "key=examples/accounts/$1" --data-urlencode "key=examples/accounts/$2" "$gateway/locks"
}

(for time in 1 2 3 4 5 6 7 8 9 10; do transfer a b; done) & first=$!
(for time in 1 2 3 4 5 6 7 8 9 10; do transfer b a; done) & second=$!
wait "$first" || { wait; exit 1; }
wait "$second"
echo "$(($(cat a) + $(cat b))) in all after $(wc -l <transfers) transfers"
