#!/usr/bin/env python3
"""Slows all nodes down for 15 s while callers keep arriving, and reports what that costs.

Three Redis servers sync every write. Six processes with one token take and release free locks at a fixed rate, whether or not earlier
calls were served. That token and a second one each hold 18 leases of 10 s. The second also acquires, extends and releases over plain
HTTP, without retries. Several gateways are behind one address. Each combination of the options is one run of about 40 s.

The columns:
  lost       leases of the 36
  errors     failed requests of the second token, and warnings of its client
  granted    of the calls that began while the nodes were slow
  requests   acquires and releases for each call; 2 without retries
  back       time from the end of the delay until nine calls in ten are granted within 300 ms, for the rest of the run
  late       99th percentile of the time by which calls started late. If it is large, the load's own processes were the limit
"""

import argparse
import contextlib
import http.client
import itertools
import math
import os
import re
import resource
import signal
import subprocess
import sys
import tempfile
import threading
import time
from dataclasses import dataclass
from pathlib import Path

from callers import CLIENTS, ROOT, Team, build
from delay import Delay
from servers import free_addresses
from services import DURABLE, Services, initialise, wait_for

# Seconds from the first call.
SLOW_FROM, SLOW_UNTIL, END = 3, 18, 35
PROMPT = 0.3
LEASES = 18
COLUMNS = ("client", "locks/s", "distance", "slower by", "gateways", "lost", "errors", "granted", "requests", "back", "late")


@dataclass
class Case:
    client: str
    rate: int
    distance_ms: int
    slower_ms: int
    gateways: int


class Cluster:
    """Durable nodes behind a delay, and gateways with two tokens behind one address."""

    def __init__(self, running: Services, program: Path, case: Case) -> None:
        self.delay = running.enter_context(Delay(case.distance_ms / 1000))
        self._log = running.directory / "servers.log"
        file = running.directory / "tokens.toml"
        new_token: list[str | Path] = [program, "token", "new", "--allow", "*:", "--file", file, "--name"]
        self.tokens = [subprocess.check_output([*new_token, name], text=True).strip() for name in ("busy", "other")]
        settings = initialise(program, [self.delay.before(node) for node in running.durable_redis(3)], *DURABLE)
        settings += [f"--tokens-file={file}", "--audit", "--grace=1s"]
        self._metrics = free_addresses(case.gateways)
        gateways = [running.gateway(program, *settings, f"--metrics-listen={metrics}") for metrics in self._metrics]
        self.address = running.balancer(gateways) if len(gateways) > 1 else gateways[0]

    def requests(self) -> int:
        """Counts the requests of the calls. Only the audit log has abandoned ones, and only the metrics those refused up front."""
        logged = re.findall(r'"event":"(?:acquire|release)".*"key":"call/', self._log.read_text())
        metrics = "".join(wait_for(address, "/metrics").decode() for address in self._metrics)
        refused = re.findall(r'limit="(?:requests|connections|connections_per_caller|waiters_per_caller)"} (\d+)', metrics)
        return len(logged) + sum(map(int, refused))


def use_plain_http(address: str, token: str, errors: list[str], stop: threading.Event) -> None:
    """Acquires, extends and releases locks, each request on a new connection."""
    for number in itertools.count():
        for method in "POST", "PUT", "DELETE":
            if stop.wait(0.1):
                return
            with contextlib.closing(http.client.HTTPConnection(address, timeout=2)) as connection:
                try:
                    connection.request(method, f"/locks/plain/{number}?lease_id={number:016}", headers={"Authorization": f"Bearer {token}"})
                    response = connection.getresponse()
                    if response.status != 200:
                        raise OSError(response.read().decode().strip())
                except (OSError, http.client.HTTPException) as error:
                    errors.append(f"{method}: {error}")
                    break


def hold_leases(team: Team, name: str) -> None:
    for number in range(LEASES):
        team.call(f"held/{name}/{number}", time.monotonic())
        time.sleep(0.05)  # spreads the renewals
    for _ in range(300):
        if all("granted" in call for call in team.under("held/")):
            return
        time.sleep(0.1)
    sys.exit("The leases were not granted within 30 s, although the nodes are healthy.")


def granted_share(calls: list[dict[str, float]], within: float = math.inf) -> float:
    return sum("granted" in call and call["granted"] - call["due"] <= within for call in calls) / len(calls)


def recovery(calls: list[dict[str, float]], rate: int) -> str:
    seconds = range(SLOW_UNTIL, END)
    slow = [second for second in seconds if granted_share(calls[second * rate : (second + 1) * rate], PROMPT) < 0.9]
    back = slow[-1] + 1 if slow else SLOW_UNTIL
    return "never" if back == END else f"{back - SLOW_UNTIL} s"


def run(case: Case, program: Path, driver: list[str], running: Services) -> dict[str, object]:
    """Returns the cells of one run, by column."""
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    cluster, warnings = Cluster(running, program, case), running.directory / "other.log"
    # In production, a storm of retries takes no processor time from the servers.
    busy = running.enter_context(Team(["nice", "-n", "19", *driver], 6, cluster.address, cluster.tokens[0], Path(os.devnull)))
    other = running.enter_context(Team(driver, 1, cluster.address, cluster.tokens[1], warnings))
    hold_leases(busy, "busy")
    hold_leases(other, "other")
    errors: list[str] = []
    stop = threading.Event()
    running.callback(stop.set)
    threading.Thread(target=use_plain_http, args=[cluster.address, cluster.tokens[1], errors, stop]).start()

    began = time.monotonic()
    for number in range(END * case.rate):
        due = began + number / case.rate
        time.sleep(max(0, due - time.monotonic()))
        is_slow = SLOW_FROM <= time.monotonic() - began < SLOW_UNTIL
        cluster.delay.round_trip = (case.distance_ms + (case.slower_ms if is_slow else 0)) / 1000
        busy.call(f"call/{number}", due)
    time.sleep(2 * PROMPT)

    errors += warnings.read_text().splitlines()
    for error in errors[:3]:
        print(error, file=sys.stderr)
    calls = busy.under("call/")
    lost = sum("failed" in call for team in (busy, other) for call in team.under("held/"))
    granted = granted_share(calls[SLOW_FROM * case.rate : SLOW_UNTIL * case.rate])
    late = sorted(call.get("started", math.inf) - call["due"] for call in calls)[len(calls) * 99 // 100]
    cells = [
        case.client, case.rate, f"{case.distance_ms} ms", f"{case.slower_ms} ms", case.gateways, lost, len(errors),
        f"{100 * granted:.0f} %", f"{cluster.requests() / len(calls):.1f}", recovery(calls, case.rate), f"{1000 * late:.0f} ms",
    ]
    return dict(zip(COLUMNS, cells, strict=True))


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="an optimised build of redlockd")
    parser.add_argument("--client", nargs="+", default=["go"], help=f"{', '.join(CLIENTS)} or go@COMMIT (default: go)")
    for name, default, meaning in (
        ("rate", [30, 200, 400], "locks a second"),
        ("distance", [2, 30], "usual round trip to the nodes, in ms"),
        ("slower", [300], "what the slow period adds to it, in ms"),
        ("gateways", [1, 3], "number of gateways"),
    ):
        parser.add_argument(f"--{name}", nargs="+", type=int, default=default, metavar="N", help=f"{meaning} (default: %(default)s)")
    options = parser.parse_args()
    if not options.program.is_file():
        parser.error(f"{options.program} is not a file")
    if min(options.rate + options.gateways) < 1:
        parser.error("--rate and --gateways must be at least 1")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # stops the servers
    for name in [name for name in os.environ if name.startswith("REDLOCKD_")]:
        del os.environ[name]
    subprocess.run([ROOT / "tests/install", "redis-server=redis-server", "/usr/sbin/haproxy=haproxy"], check=True)
    (ROOT / "target").mkdir(exist_ok=True)

    # Not in /tmp, which may be memory.
    with tempfile.TemporaryDirectory(dir=ROOT / "target") as directory:
        drivers = {client: build(client, Path(directory)) for client in options.client}
        print_row(*COLUMNS)
        print_row(*["--:"] * len(COLUMNS))
        for values in itertools.product(options.client, options.rate, options.distance, options.slower, options.gateways):
            case = Case(*values)
            with Services(Path(tempfile.mkdtemp(dir=directory))) as running:
                print_row(*run(case, options.program.resolve(), drivers[case.client], running).values())


if __name__ == "__main__":
    main()
