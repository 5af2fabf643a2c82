#!/bin/sh
# Rate limiting: a service can serve three clients at once, and another accepts five calls a second.
#
# For the first, each client takes one of three slots, or waits for one. This limits how many clients run at the same time.
#
# For the second, each client takes one lock before its call, and releases it at once. --min-hold keeps the lock reserved until 200 ms
# after the grant, so the next client has to wait. Clock skew between the nodes can shorten that time.
#
# Prints: 10 served, never more than 3 at once; 12 calls took at least 2 seconds
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir inside

for client in 1 2 3 4 5 6 7 8 9 10; do
    redlockd lock examples/partner --limit 3 -- sh -c 'touch "inside/$0"; ls inside | wc -l >>counted; sleep 0.1; rm "inside/$0"' "$client" &
done
wait
test "$(sort -n counted | tail -1)" -le 3

began=$(date +%s)
for client in 1 2 3 4 5 6 7 8 9 10 11 12; do
    redlockd lock examples/calls --quiet --min-hold 200ms -- true && echo "$client" >>calls &
done
wait
test $(($(date +%s) - began)) -ge 2
echo "$(wc -l <counted) served, never more than 3 at once; $(wc -l <calls) calls took at least 2 seconds"
