#!/usr/bin/env python3
"""Lets the nodes fail for some seconds while callers keep arriving, and reports what that costs.

Three Redis servers sync every write. Six processes with one token take and release free locks at a fixed rate, whether or not earlier
calls were served. That token and a second one each hold leases. The second also acquires, extends and releases as curl would: on new
connections, without retries. Several gateways are behind one address, without health checks. The servers share one core, and the
callers another. Each combination of the options is one run, which takes about 20 s longer than its fault.

An outage over HTTPS:
  bench/pressure.py PROGRAM --fault frozen --seconds 3 15 --tls rsa3072 --ttl 30 --rate 200 --distance 0 --gateways 1

The faults:
  slow       all nodes respond later
  frozen     two nodes are stopped with SIGSTOP
  cut        the first gateway gets no response from any node

The columns:
  lost       leases of both tokens
  errors     failed requests of the second token, and warnings of its client
  granted    of the calls that began during the fault
  requests   acquires and releases for each call; 2 without retries
  connects   new connections from the first call on. The kernel counts those of the whole machine, so run nothing else
  back       time from the end of the fault until nine calls in ten are granted within 300 ms, for the rest of the run
  late       99th percentile of the time by which calls started late. If it is large, the load's own processes were the limit
"""

import argparse
import contextlib
import http.client
import itertools
import math
import os
import resource
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from callers import CLIENTS, ROOT, Team, build
from cluster import FAULTS, Case, Cluster, pinned
from services import KEYS, Services

# Seconds of load before and after the fault.
BEFORE, AFTER = 3, 12
PROMPT = 0.3
COLUMNS = ("client", "locks/s", "distance", "fault", "TLS", "gateways", "lost", "errors", "granted", "requests", "connects", "back", "late")


def use_like_curl(cluster: Cluster, token: str, errors: list[str], stop: threading.Event) -> None:
    """Acquires, extends and releases locks, each request on a new connection."""
    for number in itertools.count():
        for method in "POST", "PUT", "DELETE":
            if stop.wait(0.1):
                return
            with contextlib.closing(cluster.connect()) as connection:
                try:
                    connection.request(method, f"/locks/plain/{number}?lease_id={number:016}", headers={"Authorization": f"Bearer {token}"})
                    response = connection.getresponse()
                    if response.status != 200:
                        raise OSError(response.read().decode().strip())
                except (OSError, http.client.HTTPException) as error:
                    errors.append(f"{method}: {error}")
                    break


def hold_leases(team: Team, name: str, count: int) -> None:
    for number in range(count):
        team.call(f"held/{name}/{number}", time.monotonic())
        time.sleep(min(0.05, 5 / count))  # spreads the renewals
    for _ in range(300):
        if all("granted" in call for call in team.under("held/")):
            return
        time.sleep(0.1)
    sys.exit("The leases were not granted within 30 s, although the nodes are healthy.")


def granted_share(calls: list[dict[str, float]], within: float = math.inf) -> float:
    return sum("granted" in call and call["granted"] - call["due"] <= within for call in calls) / len(calls)


def recovery(calls: list[dict[str, float]], rate: int) -> str:
    """Returns the column `back`, from the calls that were due after the fault."""
    slow = [second for second in range(AFTER) if granted_share(calls[second * rate : (second + 1) * rate], PROMPT) < 0.9]
    back = slow[-1] + 1 if slow else 0
    return "never" if back == AFTER else f"{back} s"


def make_calls(case: Case, cluster: Cluster, team: Team) -> None:
    """Starts calls at a fixed rate before, during and after the fault."""
    began = time.monotonic()
    for number in range(case.burst):
        team.call(f"burst/{number}", began)
    fault = range(BEFORE * case.rate, (BEFORE + case.seconds) * case.rate)
    for number in range(fault.stop + AFTER * case.rate):
        due = began + number / case.rate
        time.sleep(max(0, due - time.monotonic()))
        if number in (fault.start, fault.stop):
            cluster.set_fault(number in fault)
        team.call(f"call/{number}", due)
    time.sleep(2 * PROMPT)


def run(case: Case, program: Path, driver: list[str], running: Services) -> dict[str, object]:
    """Returns the cells of one run, by column."""
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    cores = sorted(os.sched_getaffinity(0))
    running.enter_context(pinned(cores[-1]))
    cluster, warnings = Cluster(running, program, case, cores[0]), running.directory / "other.log"
    # A storm of retries must not slow down the other token, or the proxies that stand for the network.
    busy = running.enter_context(Team(["nice", "-n", "19", *driver], 6, cluster.environment(cluster.tokens[0]), Path(os.devnull)))
    other = running.enter_context(Team(driver, 1, cluster.environment(cluster.tokens[1]), warnings))
    hold_leases(busy, "busy", case.leases)
    hold_leases(other, "other", case.leases)
    errors: list[str] = []
    stop = threading.Event()
    running.callback(stop.set)
    threading.Thread(target=use_like_curl, args=[cluster, cluster.tokens[1], errors, stop]).start()

    connections = cluster.connections()
    make_calls(case, cluster, busy)
    connections = cluster.connections() - connections

    errors += warnings.read_text().splitlines()
    for error in errors[:3]:
        print(error, file=sys.stderr)
    calls = busy.under("call/")
    lost = sum("failed" in call for team in (busy, other) for call in team.under("held/"))
    end = (BEFORE + case.seconds) * case.rate
    granted = granted_share(calls[BEFORE * case.rate : end]) if case.seconds else 1
    fault = f"{case.slower_ms} ms slower" if case.fault == "slow" else case.fault
    late = sorted(call.get("started", math.inf) - call["due"] for call in calls)[len(calls) * 99 // 100]
    cells = [
        case.client, case.rate, f"{case.distance_ms} ms", f"{fault} for {case.seconds} s", case.tls, case.gateways, lost, len(errors),
        f"{100 * granted:.0f} %", f"{cluster.requests() / len(calls):.1f}", connections, recovery(calls[end:], case.rate),
        f"{1000 * late:.0f} ms",
    ]
    return dict(zip(COLUMNS, cells, strict=True))


def print_row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=Path, help="an optimised build of redlockd")
    parser.add_argument("--client", nargs="+", default=["go"], help=f"{', '.join(CLIENTS)}; all but rust may end in @COMMIT (default: go)")
    parser.add_argument("--fault", nargs="+", choices=FAULTS, default=["slow"], help="default: slow")
    parser.add_argument("--tls", nargs="+", choices=["off", *KEYS], default=["off"], help="the key of the gateways (default: off)")
    for name, default, meaning in (
        ("rate", [30, 200, 400], "locks a second"),
        ("distance", [2, 30], "usual round trip to the nodes, in ms"),
        ("slower", [300], "what the fault `slow` adds to it, in ms"),
        ("gateways", [1, 3], "number of gateways"),
        ("seconds", [15], "length of the fault"),
        ("burst", [0], "further calls, which all start at once with the first"),
        ("leases", [18], "leases that each token holds"),
        ("ttl", [10], "their TTL in seconds"),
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
        choices = "client rate distance slower gateways fault seconds tls burst leases ttl"
        for values in itertools.product(*(getattr(options, name) for name in choices.split())):
            case = Case(*values)
            with Services(Path(tempfile.mkdtemp(dir=directory))) as running:
                print_row(*run(case, options.program.resolve(), drivers[case.client], running).values())


if __name__ == "__main__":
    main()
