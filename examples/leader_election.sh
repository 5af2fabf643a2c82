#!/bin/sh
# Leader election: one of several candidates leads. When it is gone, another one takes over.
#
# Each candidate waits for the lock and leads while its command runs. The fencing token grows with every leader. A paused leader may
# believe for a moment that it still leads, so whatever takes its orders must refuse a token that is lower than the last one.
#
# Prints: a second leader, with a greater token
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

run_for_leader() {
    exec redlockd lock examples/leader --ttl 2s -- sh -c 'echo "$REDLOCKD_FENCING_TOKEN" >>tokens; exec sleep 60'
}
until_leaders() { until [ "$(cat tokens 2>/dev/null | wc -l)" -ge "$1" ]; do sleep 0.05; done; }

run_for_leader & first=$!
until_leaders 1
redlockd lock examples/leader --no-wait --quiet -- echo "two leaders at once" || test $? -eq 121
run_for_leader & second=$!
kill "$first"
until_leaders 2
kill "$second"
wait
sort -nc tokens && echo "a second leader, with a greater token"
