#!/bin/sh
# Race conditions: several processes read a value, change it and write it back.
#
# Without the lock some of the forty additions would be lost. A database needs no lock for this: it can read and write in one
# statement, such as `SET n = n + 1`.
#
# Prints: 40
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

echo 0 >counter
for process in 1 2 3 4 5 6 7 8; do
    for time in 1 2 3 4 5; do redlockd lock examples/counter -- sh -c 'n=$(cat counter); sleep 0.01; echo $((n + 1)) >counter'; done &
done
wait
cat counter
