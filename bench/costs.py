#!/usr/bin/env python3
"""Measures what locks and waiters cost a gateway and a node, and prints the table for docs/explain/speed.md.

Takes about 90 seconds, on Linux. Nothing else should run on the machine meanwhile.
"""

import argparse
import contextlib
import json
import os
import platform
import re
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from servers import Servers

NODES = 3
MAJORITY = 2
CONNECTIONS = 64
# Longer than a node remembers the fence of a lock, so that only leases count as memory.
SETTLE_SECONDS = 2
# Clients renew a lease of the default TTL this often.
RENEW_SECONDS = 10


@dataclass(frozen=True)
class Usage:
    """Processor seconds or bytes, of the gateway and of one node."""

    gateway: float
    node: float

    def __sub__(self, other: "Usage") -> "Usage":
        return Usage(self.gateway - other.gateway, self.node - other.node)

    def __add__(self, other: "Usage") -> "Usage":
        return Usage(self.gateway + other.gateway, self.node + other.node)

    def __truediv__(self, count: float) -> "Usage":
        return Usage(self.gateway / count, self.node / count)


class Connection:
    """An HTTP connection that sends and receives in separate steps, so that one thread keeps many requests in flight."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self._socket = socket.create_connection((host, int(port)), timeout=30)

    def send(self, request: str) -> None:
        self._socket.sendall(f"{request} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n".encode())

    def receive(self) -> bytes:
        """Returns the body of the response. Exits unless the status is 200."""
        response = b""
        while chunk := self._socket.recv(65536):
            response += chunk
            head, end_of_head, body = response.partition(b"\r\n\r\n")
            if end_of_head and f"content-length: {len(body)}".encode() in head.lower().split(b"\r\n"):
                break
        if not response.startswith(b"HTTP/1.1 200"):
            sys.exit(f"a request has failed: {response!r}")
        return body

    def close(self) -> None:
        self._socket.close()


class Cluster(Servers):
    """A new gateway on new nodes. Each measurement has its own, because a process reuses memory that it has freed."""

    def __init__(self, program: Path, directory: Path) -> None:
        super().__init__(directory)
        self._program = program

    def open(self) -> None:
        """Starts the servers, and warms them up."""
        self._gateway, self._nodes = self.start_redlockd(self._program, NODES, "--node-timeout=5s", "--max-locks-per-caller=1000000")
        self._gateway_pid = int(subprocess.check_output(["pgrep", "--newest", "--parent", str(os.getpid())]))
        self._node_pids = [int(pid) for pid in self.info("process_id")]
        self._connections = [self.connect() for _ in range(CONNECTIONS)]
        self.request([f"DELETE {lease}" for lease in self.acquire("warm-up", range(CONNECTIONS), wait="10s")])
        time.sleep(SETTLE_SECONDS)

    def connect(self) -> Connection:
        return self.enter_context(contextlib.closing(Connection(self._gateway)))

    def request(self, requests: list[str]) -> list[bytes]:
        """Sends the requests, one on each connection at a time. Returns the bodies of the responses."""
        bodies = []
        for first in range(0, len(requests), CONNECTIONS):
            in_flight = list(zip(self._connections, requests[first : first + CONNECTIONS]))
            for connection, request in in_flight:
                connection.send(request)
            bodies += [connection.receive() for connection, _ in in_flight]
        return bodies

    def acquire(self, prefix: str, numbers: range, wait: str = "") -> list[str]:
        """Acquires a lock for each number. Returns the targets that extend and release them."""
        query = "ttl=5m&owner=worker-17" + (wait and f"&wait={wait}")
        leases = map(json.loads, self.request([f"POST /locks/{prefix}/{number:012}?{query}" for number in numbers]))
        return [f"/locks/{lease['key']}?lease_id={lease['lease_id']}" for lease in leases]

    def info(self, field: str) -> list[str]:
        """Returns a field of INFO from each node."""
        texts = (subprocess.check_output(["redis-cli", "-u", f"redis://{node}", "INFO"], text=True) for node in self._nodes)
        return [re.findall(rf"(?m)^{field}:(\S+)", text)[0] for text in texts]

    def waiters(self) -> int:
        return int(re.findall(rb"(?m)^redlockd_waiters (\d+)", self.request(["GET /metrics"])[0])[0])

    def processor_time(self) -> Usage:
        """Returns the processor time of the gateway, and the mean of the nodes."""
        return Usage(processor_time(self._gateway_pid), sum(map(processor_time, self._node_pids)) / NODES)

    def load(self, seconds: float) -> Usage:
        """Returns the processor time per second while no request is sent."""
        before = self.processor_time()
        time.sleep(seconds)
        return (self.processor_time() - before) / seconds

    def memory(self) -> Usage:
        """Returns the resident memory of the gateway, and the mean of what counts towards the nodes' `maxmemory`."""
        pages = int(Path(f"/proc/{self._gateway_pid}/statm").read_text(encoding="utf-8").split()[1])
        return Usage(pages * resource.getpagesize(), sum(map(int, self.info("used_memory"))) / NODES)


def processor_time(pid: int) -> float:
    """Returns the seconds that all threads of a process have run, in user and kernel mode."""
    # The clock id that clock_getcpuclockid(3) returns on Linux. /proc counts only in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


@contextlib.contextmanager
def new_cluster(program: Path) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as directory, Cluster(program, Path(directory)) as cluster:
        cluster.open()
        yield cluster


def measure_short_locks(cluster: Cluster, count: int) -> Usage:
    """Returns the time of a lock that is released before it is copied."""
    before = cluster.processor_time()
    for first in range(0, count, CONNECTIONS):
        leases = cluster.acquire("orders", range(first, min(first + CONNECTIONS, count)))
        cluster.request([f"DELETE {lease}" for lease in leases])
    mean = (cluster.processor_time() - before) / count
    # At any moment, one majority does all the work. The mean includes the idle node.
    return Usage(mean.gateway, mean.node * NODES / MAJORITY)


def measure_held_locks(cluster: Cluster, count: int) -> tuple[Usage, Usage, Usage]:
    """Returns the time of a lock that is copied before its release, the time of an extension, and the memory of a lock."""
    empty = cluster.memory()
    begun = cluster.processor_time()
    leases = cluster.acquire("orders", range(count))
    time.sleep(SETTLE_SECONDS)
    acquired = cluster.processor_time()
    memory = cluster.memory() - empty
    cluster.request([f"PUT {lease}&ttl=5m" for lease in leases])
    extended = cluster.processor_time()
    cluster.request([f"DELETE {lease}" for lease in leases])
    # Redis also spends time on expiring what it remembers of a release.
    time.sleep(2 * SETTLE_SECONDS)
    released = cluster.processor_time()
    return ((acquired - begun) + (released - extended)) / count, (extended - acquired) / count, memory / count


def measure_waiters(cluster: Cluster, count: int, locks: int, seconds: float) -> tuple[Usage, Usage]:
    """Returns the time per second and the memory of a waiter, if `count` of them wait for this many locks."""
    cluster.acquire("orders", range(locks))
    time.sleep(SETTLE_SECONDS)
    idle, empty = cluster.load(seconds / 2), cluster.memory()
    for number in range(count):
        cluster.connect().send(f"POST /locks/orders/{number % locks:012}?wait=1m")
        # Spreads the arrivals over a second. Waiters that poll together would share their calls to the nodes.
        time.sleep(1 / count)
    time.sleep(SETTLE_SECONDS)
    load, memory = cluster.load(seconds) - idle, cluster.memory() - empty
    if (waiting := cluster.waiters()) != count:
        sys.exit(f"only {waiting} of {count} requests are waiting")
    return load / count, memory / count


def rounded(number: float) -> str:
    """Formats a number with two significant digits. Less than 0.5 is noise."""
    return f"{float(f'{number:.2g}'):,.10g}" if number >= 0.5 else "under 0.5"


def time_row(name: str, usage: Usage, ceiling: str) -> str:
    return f"| {name} | {rounded(usage.gateway * 1e6)} µs | {rounded(usage.node * 1e6)} µs | {ceiling} |"


def rate_row(name: str, usage: Usage) -> str:
    return time_row(name, usage, f"{rounded(1 / usage.node)} per second")


def memory_row(name: str, usage: Usage, ceiling: str) -> str:
    return f"| {name} | {rounded(usage.gateway)} B | {rounded(usage.node)} B | {ceiling} |"


def hardware() -> str:
    models = re.findall(r"(?m)^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(encoding="utf-8"))
    return f"{len(os.sched_getaffinity(0))} cores ({models[0] if models else platform.machine()})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the build of redlockd to measure")
    parser.add_argument("--quick", action="store_true", help="use small numbers, only to try this script")
    arguments = parser.parse_args()
    program = arguments.program.resolve()
    locks, waiters, seconds = (2_000, 100, 1) if arguments.quick else (100_000, 1_000, 6)
    # Stops the servers on SIGTERM too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))

    with new_cluster(program) as cluster:
        redis = cluster.info("redis_version")[0]
        short = measure_short_locks(cluster, locks // 2)
    with new_cluster(program) as cluster:
        copied, extension, lock_memory = measure_held_locks(cluster, locks)
    with new_cluster(program) as cluster:
        first, first_memory = measure_waiters(cluster, waiters, waiters, seconds)
    with new_cluster(program) as cluster:
        queued, queued_memory = measure_waiters(cluster, waiters, 1, seconds)

    waiter_memory = Usage(max(first_memory.gateway, queued_memory.gateway), max(first_memory.node, queued_memory.node))
    version = " ".join(subprocess.check_output([program, "--version"], text=True).split()[:2])
    lines = [
        "| Cost | Gateway | Node | Ceiling of one cluster (calculated) |",
        "|---|--:|--:|---|",
        rate_row("Acquire, and release at once", short),
        rate_row("Acquire, copy, and release later", copied),
        rate_row("Extension", extension),
        time_row(f"Held lock, per second (renewed every {RENEW_SECONDS} s)", extension / RENEW_SECONDS, f"{rounded(RENEW_SECONDS / extension.node)} locks"),
        time_row("First waiter of a lock, per second", first, f"{rounded(1 / first.node)} locks with waiters"),
        time_row("Further waiter, per second", queued, "`max_waiters` of each gateway"),
        memory_row("Memory of a held lock", lock_memory, f"{rounded(2**30 / lock_memory.node)} locks per GiB"),
        memory_row("Memory of a waiter", waiter_memory, "`max_waiters` of each gateway"),
        "",
        f"Measured with {version}, Redis {redis}, {locks:,} held locks and {waiters:,} waiters. All processes shared {hardware()}.",
    ]
    print("\n".join(lines))


if __name__ == "__main__":
    main()
