#!/bin/sh
# Resource management: one program at a time uses a device that has no queue of its own.
#
# `redlockd show examples/printer` tells who uses the printer now. A printer checks no fencing tokens: a program that is paused while it
# prints may wake up in the middle of another document. So print short documents.
#
# Prints: 3 documents, none torn apart
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

for user in alice bob carol; do
    redlockd lock examples/printer --owner "$user" -- sh -c 'for page in 1 2 3; do echo "$0" >>paper; sleep 0.05; done' "$user" &
done
wait
echo "$(uniq paper | wc -l) documents, none torn apart"
