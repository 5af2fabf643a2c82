#!/bin/sh
# Scheduled tasks: cron starts the same line on every machine, and one of them runs the task.
#
# --no-wait lets the other machines give up, with exit code 121. --min-hold keeps the lock after a short task, because the clocks of
# the machines differ. If the machine fails during the task, the next run has to repeat it.
#
# Prints: 1 of 3 machines ran it
set -eu
export REDLOCKD_SERVER=${1:-http://127.0.0.1:8080}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# The lock stays reserved for 20 seconds, so each run of this example has its own. A real task has a fixed key.
key=examples/nightly/$(basename "$work")

cron_on() {
    redlockd lock "$key" --no-wait --quiet --min-hold 20s --owner "$1" -- sh -c 'echo "ran on $0" >>log' "$1" || test $? -eq 121
}

cron_on one
cron_on two &
cron_on three &
wait
echo "$(wc -l <log) of 3 machines ran it"
