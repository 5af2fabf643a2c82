"""Compares how two builds of redlockd serve waiters, each on two gateways with three distant nodes."""

import http.client
import secrets
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from http import HTTPStatus
from pathlib import Path

from delay import Delay
from servers import ANY_KERNEL, Servers, free_addresses

ROUND_TRIP = 0.02
RUNS = 3


def visit(gateway: str, key: str, *, mode: str, waits: list[str], job: float) -> float | None:
    """Sends an acquire for each of the `waits` until one is granted, and holds the lock for `job` seconds.

    Returns the time of the grant, or None if all were refused.
    """
    lease = secrets.token_hex(16)
    with closing(http.client.HTTPConnection(gateway, timeout=60)) as connection:
        for wait in waits:
            connection.request("POST", f"/locks/{key}?ttl=30s&mode={mode}&wait={wait}&lease_id={lease}")
            response = connection.getresponse()
            body = response.read()
            if response.status == HTTPStatus.OK:
                granted = time.monotonic()
                time.sleep(job)
                connection.request("DELETE", f"/locks/{key}", headers={"Lease-Id": lease})
                connection.getresponse().read()
                return granted
            if response.status not in (HTTPStatus.LOCKED, HTTPStatus.SERVICE_UNAVAILABLE):
                raise RuntimeError(f"an acquire got status {response.status}: {body.decode()}")
    return None


def arrive(gateways: list[str], count: int, interval: float, caller: Callable[[str], float | None]) -> list[float]:
    """Starts callers at a fixed interval, at each gateway in turn. Returns the times of their grants."""
    began = time.monotonic()
    callers: list[Future[float | None]] = []
    with ThreadPoolExecutor(count) as pool:
        for number in range(count):
            time.sleep(max(0, began + number * interval - time.monotonic()))
            callers.append(pool.submit(caller, gateways[number % len(gateways)]))
    return [granted for future in callers if (granted := future.result()) is not None]


def crowded_lock(gateways: list[str]) -> float:
    """Returns the grants to 50 callers a second, who try once and then wait, as the clients do."""
    key = secrets.token_hex(8)
    return len(arrive(gateways, 300, 0.02, lambda gateway: visit(gateway, key, mode="exclusive", waits=["0s", "2s"], job=0.05)))


def line_of_readers(gateways: list[str]) -> float:
    """Returns the milliseconds from a writer's release until the 40 readers behind it all have the lock."""
    key, count, job = secrets.token_hex(8), 40, 4
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(visit, gateways[0], key, mode="exclusive", waits=["1s"], job=job)
        time.sleep(0.5)
        grants = arrive(gateways, count, 0.07, lambda gateway: visit(gateway, key, mode="shared", waits=["0s", "30s"], job=0.2))
    written = writer.result()
    if written is None or len(grants) < count:
        raise RuntimeError("the writer or a reader was not served")
    return 1000 * (max(grants) - written - job)


def start(servers: Servers, delay: Delay, program: Path) -> list[str]:
    """Starts three nodes and two gateways. Returns the addresses of the gateways."""
    options = []
    for node in free_addresses(3):
        servers.start(node, "redis-server", "--bind", "127.0.0.1", "--port", node.split(":")[1], "--save", "", *ANY_KERNEL)
        options.append(f"--node=redis://{delay.before(node)}")
    subprocess.run([program, "init", *options], check=True, stdout=subprocess.DEVNULL)
    gateways = free_addresses(2)
    for gateway in gateways:
        servers.start(gateway, program, "--listen", gateway, "--drain-delay", "0s", *options)
    return gateways


def compare_waiters(old: str, new: str) -> None:
    """Runs each case with both programs in turn, and prints the medians."""
    with tempfile.TemporaryDirectory() as directory, Delay(ROUND_TRIP) as delay, Servers(Path(directory)) as servers:
        systems = [start(servers, delay, Path(program).resolve()) for program in (old, new)]
        for name, unit, case in [("crowded lock", "grants", crowded_lock), ("line of readers", "ms", line_of_readers)]:
            pairs = [[case(gateways) for gateways in systems] for _ in range(RUNS)]
            before, now = (statistics.median(side) for side in zip(*pairs, strict=True))
            print(f"{name}: {before:.0f} {unit} before, {now:.0f} {unit} now, ratio {now / before:.3f}")
