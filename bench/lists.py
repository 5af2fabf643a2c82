"""Lists many locks, as a load for packaging/train."""

import contextlib
import http.client
import json
import subprocess
import sys
import time
from collections.abc import Iterator

PAGE = 1000
# Writes the next thousand records. Acquiring a million locks would take minutes.
FILL = """
local last = redis.call('INCRBY', 'filled', 1000)
for number = last - 999, last do
  local record = ARGV[1] .. ' - ' .. string.format('%032x', number) .. ' worker-' .. number % 100
  redis.call('SET', 'redlockd:lock:orders/' .. number, record, 'PX', 3600000)
end
"""


def fill(nodes: list[str], thousands: int) -> None:
    """Writes the same held locks to all Redis servers."""
    ballot = str(time.time_ns() // 1000)
    for node in nodes:
        command = ["redis-cli", "-e", "-u", f"redis://{node}", "-r", str(thousands), "EVAL", FILL, "0", ballot]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def pages(gateway: str) -> Iterator[int]:
    """Lists all locks. Yields the number of locks on each page."""
    first = target = f"/locks?limit={PAGE}"
    with contextlib.closing(http.client.HTTPConnection(gateway)) as connection:
        while True:
            connection.request("GET", target)
            page = json.load(connection.getresponse())
            if "locks" not in page:
                sys.exit(f"the gateway refuses to list: {page}")
            yield len(page["locks"])
            if page["next_cursor"] is None:
                return
            target = f"{first}&cursor={page['next_cursor']}"


def list_locks(gateway: str, nodes: list[str], thousands: int) -> None:
    """Writes so many locks to the nodes, and reads all pages of their list."""
    fill(nodes, thousands)
    if (count := sum(pages(gateway))) < 1000 * thousands:
        sys.exit(f"the gateway has listed only {count} locks")
