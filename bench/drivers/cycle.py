"""Times cycles of the Python client, in a thread or with the argument `asyncio` in a task. See ../kinds.py."""

import asyncio
import http.client
import json
import os
import statistics
import sys
import time
from typing import Any
from urllib.parse import urlsplit

import redlockd

server = urlsplit(os.environ["REDLOCKD_SERVER"])
connection = (http.client.HTTPSConnection if server.scheme == "https" else http.client.HTTPConnection)(server.netloc)
locks = redlockd.Client()


def send(method: str, target: str, headers: dict[str, str]) -> dict[str, Any]:
    connection.request(method, target, headers=headers)
    response = connection.getresponse()
    if response.status != 200:
        sys.exit(f"{method} got status {response.status}")
    return dict(json.loads(response.read()))


async def cycle(order: dict[str, Any]) -> None:
    if order["plain"]:
        target = f"/locks/{order['keys'][0]}"
        send("DELETE", target, {"Lease-Id": send("POST", target, {})["lease_id"]})
        return
    lock = locks.lock(*order["keys"], shared=order["shared"], limit=order["limit"], metadata=order["metadata"])
    if sys.argv[1:] == ["asyncio"]:
        async with lock:
            pass
    else:
        with lock:
            pass


async def main() -> None:
    for line in sys.stdin:
        order, times = json.loads(line), []
        for _ in range(order["cycles"]):
            begun = time.perf_counter()
            await cycle(order)
            times.append(time.perf_counter() - begun)
        print(round(statistics.median(times) * 1e6), flush=True)


asyncio.run(main())
