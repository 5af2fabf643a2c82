#!/bin/sh
# Duplicate events: a queue delivers the same event five times, and it takes effect once.
#
# The lock keeps two consumers from processing the event at the same time. The effect itself records that the event is done. If the
# effect and the record are in two systems, a consumer that dies between them repeats the effect: write both in one transaction.
#
# Prints: 5 deliveries, 1 effect
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

deliver() {
    redlockd lock "examples/events/$1" -- sh -c 'grep -qsx "$0" effects || { sleep 0.2; echo "$0" >>effects; }' "$1"
    echo >>deliveries
}

for time in 1 2 3 4; do deliver order-42-paid & done
wait
deliver order-42-paid
echo "$(wc -l <deliveries) deliveries, $(wc -l <effects) effect"
