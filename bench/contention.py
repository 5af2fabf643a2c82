#!/usr/bin/env python3
"""Compares builds of redlockd under contention, in three simulated zones. They take turns, and it prints the medians.

    bench/contention.py OLD NEW OLD,NEW,NEW

Programs with commas between them run side by side in one cluster. `used` is the share of time for which the slots did work.
`passed_ms` is the most by which a caller was younger than one that it overtook by more than 50 ms.
"""

import argparse
import contextlib
import itertools
import os
import signal
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from callers import build_go
from results import Figures
from sharing import TARGETS, measure_sharing
from zones import Zones

SLOTS = 32
SECONDS = 3
# A response can be this late without the caller having been overtaken.
OVERTAKEN_SECONDS = 0.05
# All workers start at once. After this time, each has been served.
RUSH_SECONDS = 1


class Job(NamedTuple):
    is_try: bool
    asked: float
    granted: float
    ended: float


def run_workers(driver: list[str], urls: list[str], *options: str) -> list[Job]:
    command = [*driver, f"--length={SECONDS}s", *options, *urls]
    lines = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout.splitlines()
    return [Job(kind == "try", *map(float, times)) for kind, *times in map(str.split, lines)]


def passed_ms(jobs: list[Job], since: float = 0) -> int:
    """Looks only at the waiters that have asked `since` that time."""
    waiters = (job for job in jobs if not job.is_try and job.asked >= since)
    leads = (other.asked - job.asked for job in waiters for other in jobs if other.granted + OVERTAKEN_SECONDS < job.granted)
    return round(1000 * max(itertools.chain([0.0], leads)))


def measure_semaphore(driver: list[str], urls: list[str], *options: str) -> Figures:
    """Lets 96 workers share the slots, with jobs of 50 to 150 ms."""
    jobs = run_workers(driver, urls, "--key=full", f"--slots={SLOTS}", "--workers=96", "--job=100ms", *options)
    worked = sum(min(job.ended, SECONDS) - job.granted for job in jobs if job.granted < SECONDS)
    return {
        "used": round(100 * worked / (SLOTS * SECONDS)),
        "passed_ms": passed_ms(jobs),
        "passed_after_rush_ms": passed_ms(jobs, RUSH_SECONDS),
        "longest_wait_ms": round(1000 * max(job.granted - job.asked for job in jobs)),
        "percent_to_tries": round(100 * sum(job.is_try for job in jobs) / len(jobs), 1),
    }


def measure_hot_lock(driver: list[str], urls: list[str], *options: str) -> Figures:
    jobs = run_workers(driver, urls, "--key=hot", "--workers=12", *options)
    return {"per_second": round(sum(job.granted < SECONDS for job in jobs) / SECONDS), "passed_ms": passed_ms(jobs)}


def cases(driver: list[str], urls: list[str]) -> dict[str, Callable[[], Figures]]:
    """The callers that arrive at random need plain HTTP."""
    targets = TARGETS | {"A free lock": "/locks/free/*?ttl=30s"} if urls[0].startswith("http:") else {}
    gateways = [url.partition("//")[2] for url in urls]
    return {name: partial(measure_sharing, gateways, target) for name, target in targets.items()} | {
        "Full, one gateway": partial(measure_semaphore, driver, urls[:1], "--plain"),
        "Full, plain": partial(measure_semaphore, driver, urls, "--plain"),
        "Full, client": partial(measure_semaphore, driver, urls),
        "Full, with tries": partial(measure_semaphore, driver, urls, "--triers=12"),
        "Full, 300 workers": partial(measure_semaphore, driver, urls, "--workers=300"),
        "Nearly full, 26 workers": partial(measure_semaphore, driver, urls, "--workers=26"),
        "Just full, 36 workers": partial(measure_semaphore, driver, urls, "--workers=36"),
        "Hot, plain": partial(measure_hot_lock, driver, urls, "--plain"),
        "Hot, client": partial(measure_hot_lock, driver, urls),
    }


def start(running: Zones, programs: str, options: argparse.Namespace, tls: tuple[list[str], Path] | None) -> list[str]:
    """Starts a cluster, and returns the URLs that callers use."""
    nodes = running.durable_redis(options.nodes)
    gateways = running.gateways_on(nodes, [Path(program).resolve() for program in programs.split(",")], tls)
    if options.node_down:
        running.kill(nodes[-1])
    return [f"https://{running.balancer(gateways)}"] if tls else [f"http://{gateway}" for gateway in gateways]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", metavar="PROGRAM")
    parser.add_argument("--only", nargs="+", default=[""], metavar="WORD", help="run the cases whose names contain one of these")
    parser.add_argument("--rounds", type=int, default=5, metavar="N")
    parser.add_argument("--nodes", type=int, default=3, metavar="N")
    parser.add_argument("--node-down", action="store_true", help="kill one node first")
    parser.add_argument("--production", action="store_true", help="use HTTPS, and HAProxy as the one address of the gateways")
    parser.add_argument("--client", default="go", metavar="go@COMMIT", help="use the Go client of this commit")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # stops the servers
    with tempfile.TemporaryDirectory() as builds, tempfile.TemporaryDirectory(dir="/dev/shm") as memory, contextlib.ExitStack() as stack:
        driver = build_go(options.client, "work.go", Path(builds))
        running = stack.enter_context(Zones(Path(memory)))
        tls = running.certificate("p256") if options.production else None
        if tls:
            os.environ["SSL_CERT_FILE"] = str(tls[1])
        systems = {programs: cases(driver, start(running, programs, options, tls)) for programs in options.programs}
        for case in (case for case in systems[options.programs[0]] if any(word in case for word in options.only)):
            rounds: dict[str, list[Figures]] = {programs: [] for programs in systems}
            for number in range(options.rounds):
                for programs in reversed(systems) if number % 2 else systems:
                    rounds[programs].append(systems[programs][case]())
            for programs, results in rounds.items():
                values = {figure: [result[figure] for result in results] for figure in results[0]}
                shown = (f"{figure} {statistics.median(all):g} ({min(all):g}–{max(all):g})" for figure, all in values.items() if any(all))
                print(f"{case}: {programs}: {', '.join(shown)}", flush=True)


if __name__ == "__main__":
    main()
