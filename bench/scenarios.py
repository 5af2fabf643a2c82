"""What bench/run measures. Each scenario starts its own servers, so idle ones do not disturb the next."""

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar

from callers import build as build_driver
from callers import build_go
from contention import measure_semaphore
from freeze import etcd_caller, measure_freeze, redlockd_caller, zookeeper_caller
from kinds import COMMAND_KINDS, KINDS, client_timer, command_timer, measure_kinds
from results import Figures
from services import Services, leader_first, wait_for, zookeeper_leader_first
from sharing import TARGETS, measure_sharing
from syncs import measure_syncs
from table import FEW_CALLERS, HEADLINES, RIVALS
from zones import Zones

BENCH = Path(__file__).resolve().parent
TOOLS = BENCH.parent / "target/speed"
CLIENT = TOOLS / "release/speed-clients"
DURABLE_LOADS = {"durable 1": ["--callers=1"], "durable 64": ["--callers=64"], "durable hot": ["--callers=64", "--work=contended"]}
ZONE_LOADS = {
    "zones 20": ["--callers=12", "--hold-ms=580", "--held=500"],
    "zones 200": ["--callers=24", "--hold-ms=100", "--held=500"],
}
HOT_LOADS = {
    "2 callers": ["--work=contended", "--callers=2"],
    "3 callers": ["--work=contended", "--callers=3"],
    "12 callers": ["--work=contended", "--callers=12"],
    "3 callers, jobs of 10 ms": ["--work=contended", "--callers=3", "--hold-ms=10"],
}
DURABLE_SECONDS, ZONE_SECONDS, HOT_SECONDS, IDLE_SECONDS = 5, 3, 3, 5

Measure = Callable[[], Figures]
Address = TypeVar("Address")


def output(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout


def client(*arguments: str | Path) -> Figures:
    """Runs the load client. Repeats a run that ends with status 503, as after a stall of the machine."""
    for repeats in range(3):
        done = subprocess.run([CLIENT, *arguments], capture_output=True, text=True, check=False, timeout=120)
        if done.returncode == 0:
            return dict(json.loads(done.stdout)) | ({"repeats": repeats} if repeats else {})
        print(done.stderr, file=sys.stderr)
        if "503 Service Unavailable" not in done.stderr:
            break
    sys.exit(f"the load client failed: {' '.join(map(str, arguments))}")


def warm_up(zookeeper: list[str], passes: int = 3) -> list[str]:
    """Loads ZooKeeper for 30 s in each pass, and returns its addresses. On two cores, Java is still compiling after the first."""
    for load in [*DURABLE_LOADS.values()] * passes:
        client("zookeeper", *zookeeper, *load, "--seconds=10")
    return zookeeper


def usage(processes: set[int]) -> Figures:
    """Returns the sums of processor time, of bytes sent to the disk, and of resident memory."""

    def field(file: str, name: str) -> int:
        return sum(int(Path(f"/proc/{process}/{file}").read_text().split(f"\n{name}:")[1].split()[0]) for process in processes)

    # Linux derives the clock of a process from its id.
    seconds = sum(time.clock_gettime((~process << 3) | 2) for process in processes)
    return {"seconds": seconds, "bytes": field("io", "write_bytes"), "memory_mib": round(field("status", "VmRSS") / 1024, 1)}


@dataclass
class Bench:
    running: Services
    program: Path
    rounds: int

    def alternate(self, case: str, systems: dict[str, Measure]) -> Iterator[Figures]:
        """Measures each system once per round. Every other round has the opposite order."""
        for number in range(self.rounds):
            for system in reversed(systems) if number % 2 else systems:
                yield {"case": case, "system": system} | systems[system]()

    def start(self, system: Callable[[], Address]) -> tuple[Address, set[int]]:
        """Starts a system. Returns its address or addresses, and the ids of its processes."""
        others = set(self.running.process_ids.values())
        return system(), set(self.running.process_ids.values()) - others


def durable(bench: Bench) -> Iterator[Figures]:
    running, program = bench.running, bench.program
    settings, certificate, token = running.credentials(program)

    def start(protocol: str, system: Callable[[], list[str]], *options: str) -> Callable[..., Figures]:
        addresses, processes = bench.start(system)
        # Postgres has a process for each connection, and those end with the run.
        is_counted = protocol != "postgres"
        return lambda *load: client(protocol, *addresses, *options, *load) | ({"memory_mib": usage(processes)["memory_mib"]} if is_counted else {})

    def gateways(nodes: list[str], *options: str, certificate: Path | None = None) -> list[str]:
        return [running.gateway(program, *nodes, *options, certificate=certificate) for _ in range(3)]

    systems = {
        "durable": start("redlockd", lambda: gateways(running.durable_nodes(program))),
        "ZooKeeper": start("zookeeper", lambda: warm_up(running.zookeeper(3))),
        "etcd": start("etcd", lambda: running.etcd_members(3)),
        "TLS": start(
            "redlockd", lambda: gateways(running.durable_nodes(program), *settings, certificate=certificate),
            f"--certificate={certificate}", f"--token-file={token}",
        ),
        "one gateway": start("redlockd", lambda: [running.durable(program)[0]]),
        "embedded": start("redlockd", lambda: [running.embedded(program)]),
        "memory": start("redlockd", lambda: gateways(running.nodes(program, 3))),
        "Postgres": start("postgres", lambda: [running.postgres()]),
    }
    for case, load in DURABLE_LOADS.items():
        yield from bench.alternate(case, {name: partial(run, *load, f"--seconds={DURABLE_SECONDS}") for name, run in systems.items()})
    for case, load in HOT_LOADS.items():
        names = HEADLINES if case == FEW_CALLERS else ("durable", *RIVALS)
        yield from bench.alternate(case, {name: partial(systems[name], *load, f"--seconds={HOT_SECONDS}") for name in names})


def zones(bench: Bench) -> Iterator[Figures]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Zones(Path(memory)) as running:
        systems = {"redlockd": running.gateways(bench.program), "ZooKeeper": warm_up(running.ensemble()), "etcd": running.members()}
        for case, load in (ZONE_LOADS | HOT_LOADS).items():
            yield from bench.alternate(case, {
                name: partial(client, name.lower(), *servers, *load, f"--seconds={ZONE_SECONDS}") for name, servers in systems.items()
            })


def zones_sharing(bench: Bench) -> Iterator[Figures]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Zones(Path(memory)) as running:
        gateways = running.gateways(bench.program)
        yield from bench.alternate("sharing", {name: partial(measure_sharing, gateways, target) for name, target in TARGETS.items()})


def zones_semaphore(bench: Bench) -> Iterator[Figures]:
    driver = build_go("go", "work.go", bench.running.directory)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Zones(Path(memory)) as running:
        urls = [f"http://{gateway}" for gateway in running.gateways(bench.program)]
        yield from bench.alternate("semaphore", {
            "Plain HTTP, one gateway": partial(measure_semaphore, driver, urls[:1], "--plain"),
            "Plain HTTP, three gateways": partial(measure_semaphore, driver, urls, "--plain"),
            "The Go client, three gateways": partial(measure_semaphore, driver, urls),
            "The same with only 36 workers": partial(measure_semaphore, driver, urls, "--workers=36"),
        })


def freeze(bench: Bench) -> Iterator[Figures]:
    running = bench.running
    gateway, nodes = running.durable(bench.program)
    members, ensemble = running.etcd_members(3), warm_up(running.zookeeper(3), passes=1)

    def worst_node() -> Figures:
        trials = []
        for node in nodes:
            wait_for(gateway, "/metrics", f"\nredlockd_nodes_voting {len(nodes)}")
            trials.append(measure_freeze(running.process_ids[node], partial(redlockd_caller, gateway)))
        return {figure: max(trial[figure] for trial in trials) for figure in trials[0]}

    def etcd_leader() -> Figures:
        leader, follower, _ = leader_first(members)
        return measure_freeze(running.process_ids[leader], partial(etcd_caller, follower))

    def zookeeper_leader() -> Figures:
        leader, follower, _ = zookeeper_leader_first(ensemble)
        with ExitStack() as sessions:
            return measure_freeze(running.process_ids[leader], partial(zookeeper_caller, follower, sessions))

    systems = {"redlockd, the worst of three nodes": worst_node, "ZooKeeper, the leader": zookeeper_leader, "etcd, the leader": etcd_leader}
    yield from bench.alternate("freeze", dict(systems))


def syncs(bench: Bench) -> Iterator[Figures]:
    gateway, nodes = bench.running.durable(bench.program)
    processes = [bench.running.process_ids[node] for node in nodes]
    for row in measure_syncs(gateway, processes, bench.running.directory, partial(client, "redlockd", gateway)):
        yield row | {"system": "redlockd"}


def idle(bench: Bench) -> Iterator[Figures]:
    """Servers without locks and requests. They hardly disturb each other, so all are measured at once."""
    running, program = bench.running, bench.program
    starts: dict[str, Callable[[], str]] = {
        "redlockd, three Redis servers, synced to disk": lambda: running.durable(program)[0],
        "ZooKeeper, three servers": lambda: running.zookeeper(3)[0],
        "etcd, three members": lambda: running.etcd(3),
        "redlockd, embedded node": lambda: running.embedded(program),
    }
    systems = {name: bench.start(start)[1] for name, start in starts.items()}
    time.sleep(IDLE_SECONDS)
    for _ in range(bench.rounds):
        before = {name: usage(processes) for name, processes in systems.items()}
        time.sleep(IDLE_SECONDS)
        for name, processes in systems.items():
            after = usage(processes)
            cores, written = ((after[figure] - before[name][figure]) / IDLE_SECONDS for figure in ("seconds", "bytes"))
            yield {"case": "idle", "system": name, "cores": round(cores, 5), "bytes_per_second": written, "memory_mib": after["memory_mib"]}


def clients(bench: Bench) -> Iterator[Figures]:
    """The fastest setup shows the clients' own cost, and the other what it amounts to in production."""
    running, program = bench.running, bench.program
    python, typescript, go = (build_driver(language, running.directory, "cycle") for language in ("python", "typescript", "go"))
    drivers = {"Python": python, "Python, asyncio": [*python, "asyncio"], "TypeScript": typescript, "Go": go, "Rust": [str(TOOLS / "release/cycle")]}
    tls, certificate = running.certificate("p256")
    trust = dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "CURL_CA_BUNDLE", "REDLOCKD_CA_FILE"), str(certificate))
    setups = {
        "clients memory": {"REDLOCKD_SERVER": f"http://{running.gateway(program, *running.nodes(program, 3))}"},
        "clients durable": {"REDLOCKD_SERVER": f"https://{running.durable(program, *tls, certificate=certificate)[0]}"} | trust,
    }
    for case, settings in setups.items():
        with ExitStack() as started:
            timers = {name: started.enter_context(client_timer(driver, settings)) for name, driver in drivers.items()}
            measures: dict[str, Measure] = {name: partial(measure_kinds, timer, KINDS) for name, timer in timers.items()}
            measures["`redlockd lock`"] = partial(measure_kinds, command_timer(program, settings), COMMAND_KINDS)
            yield from bench.alternate(case, measures)


SCENARIOS = {scenario.__name__: scenario for scenario in (durable, zones, zones_sharing, zones_semaphore, freeze, syncs, idle, clients)}


def measure(name: str, program: Path, rounds: int, directory: Path) -> list[Figures]:
    """Runs one scenario, and shows its figures as they come."""
    results = []
    with Services(directory) as running:
        for result in SCENARIOS[name](Bench(running, program, rounds)):
            print(json.dumps(result), file=sys.stderr)
            results.append(result)
    return results
