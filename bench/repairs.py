#!/usr/bin/env python3
"""Measures how soon the long leases of a busy lock reach a node that was down, with the delays of zones.py.

Half of the leases are granted during the outage, and half right after it. Twelve seconds later, as many other nodes
are killed as may fail. A lease is lost if it cannot be extended then. Needs redis-server and strace.
"""

import argparse
import http.client
import json
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from connection import Api
from results import Figures
from services import DURABLE, named
from sharing import Arrivals
from zones import Zones

LEASES = 40
SECONDS = 12
RENEW_AFTER = 10
KINDS = {
    "readers": "/locks/busy?mode=shared",
    "slots": "/semaphores/busy?limit=256",
    "full": f"/semaphores/busy?limit={LEASES}",
}


def acquire(gateways: list[str], target: str, count: int) -> list[str]:
    """Returns the targets that extend the new leases."""
    grants = [Api(gateways[number % len(gateways)]).call("POST", f"{target}&ttl=30s&wait=5s") for number in range(count)]
    return [f"{target.partition('?')[0]}?ttl=30s&lease_id={grant['lease_id']}" for grant in grants]


def failed_extends(gateways: list[str], leases: list[str]) -> int:
    failed = 0
    for number, lease in enumerate(leases):
        try:
            Api(gateways[number % len(gateways)]).call("PUT", lease)
        except http.client.HTTPException:
            failed += 1
    return failed


def seconds_to_settle(program: Path, nodes: list[str]) -> float | None:
    begun = time.monotonic()
    doctor = subprocess.run([program, "doctor", *named(nodes), *DURABLE, f"--wait={SECONDS}s"], capture_output=True, check=False)
    return round(time.monotonic() - begun, 1) if doctor.returncode == 0 else None


def measure(running: Zones, programs: list[Path], count: int, target: str, rate: int) -> Figures:
    nodes = running.durable_redis(count)
    gateways = running.gateways_on(nodes, programs)
    with Arrivals(gateways, target, rate, hold=0) as others, ThreadPoolExecutor() as threads:
        running.kill(nodes[0])
        time.sleep(2)
        leases = acquire(gateways, target, LEASES // 2)
        running.start_again(nodes[0])
        settling = threads.submit(seconds_to_settle, programs[0], nodes)
        with Arrivals(gateways, "/locks/unrelated/*", 20, hold=0) as unrelated:
            leases += acquire(gateways, target, LEASES // 2)
            ends = time.monotonic() + SECONDS
            time.sleep(RENEW_AFTER)
            failed_renewals = failed_extends(gateways, leases)
            time.sleep(max(0, ends - time.monotonic()))
        settled_s = settling.result()
    for node in nodes[1 : 1 + count // 2]:
        running.kill(node)
    return {
        "settled_s": settled_s,
        "lost": failed_extends(gateways, leases),
        "errors": failed_renewals + sum(status not in (200, 423) for status in others.statuses + unrelated.statuses),
        "refused": others.statuses.count(423),
        "unrelated_p50_ms": round(statistics.median(unrelated.cycles) * 1000, 1),
        "unrelated_max_ms": round(max(unrelated.cycles) * 1000),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", type=Path, metavar="PROGRAM", help="the three gateways run these in turn")
    parser.add_argument("--nodes", nargs="+", type=int, choices=(3, 5), default=(3, 5))
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=KINDS, help="full is a semaphore that refuses the other callers")
    parser.add_argument("--rate", type=int, default=150, help="other acquires per second (default: 150)")
    options = parser.parse_args()
    programs = [program.resolve() for program in options.programs]
    for count in options.nodes:
        for kind in options.kinds:
            with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Zones(Path(memory)) as running:
                figures = measure(running, programs, count, KINDS[kind], options.rate)
            print(json.dumps({"nodes": count, "kind": kind} | figures), flush=True)


if __name__ == "__main__":
    main()
