"""What bench/run measures. Each scenario starts its own servers, so idle ones do not disturb the next."""

import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from callers import build as build_driver
from callers import build_go
from cluster import Case
from contention import measure_semaphore
from freeze import etcd_caller, measure_freeze, redlockd_caller
from lists import measure_lists
from pressure import run as measure_pressure
from results import Figures
from servers import free_addresses
from services import Services, leader_first, port, wait_for
from sharing import TARGETS, measure_sharing
from syncs import measure_syncs
from zones import Zones

BENCH = Path(__file__).resolve().parent
TOOLS = BENCH.parent / "target/speed"
CLIENT = TOOLS / "release/speed-clients"
PACKAGED, INSTALLED = "packages", "cargo install"
SECONDS = 1
DURABLE_SECONDS = 10
IDLE_SECONDS = 5
CALLERS = 64

Measure = Callable[[], Figures]


def output(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout


def report(*command: str | Path) -> Figures:
    return dict(json.loads(output(*command)))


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


def has_counters() -> bool:
    """Whether perf can count instructions, which many virtual machines do not allow."""
    try:
        counted = subprocess.run(["perf", "stat", "-x,", "-e", "instructions:u", "true"], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return False
    return re.match(r"[1-9]\d*,", counted.stderr) is not None


@dataclass
class Bench:
    running: Services
    builds: dict[str, Path]
    rounds: int

    def load(self, system: str, addresses: list[str], callers: int, *options: str | Path, seconds: int = SECONDS) -> Figures:
        """Runs the load client once. For a gateway, adds its peak resident memory."""
        figures = client(system, *addresses, f"--callers={callers}", f"--seconds={seconds}", *options)
        if system == "redlockd":
            status = Path(f"/proc/{self.running.process_ids[addresses[0]]}/status").read_text()
            figures["memory_mib"] = round(int(status.split("VmHWM:")[1].split()[0]) / 1024, 1)
        return figures

    def alternate(self, case: str, systems: dict[str, Measure]) -> Iterator[Figures]:
        """Measures each system once per round. Every other round has the opposite order."""
        for number in range(self.rounds):
            for system in reversed(systems) if number % 2 else systems:
                yield {"case": case, "system": system} | systems[system]()

    def services(self, gateways: dict[str, str], members: int) -> dict[str, tuple[str, list[str]]]:
        """Starts the other lock services. Returns the kind of client and the addresses of all."""
        return {build: ("redlockd", [gateway]) for build, gateway in gateways.items()} | {
            "etcd": ("etcd", [self.running.etcd(members)]),
            "Consul": ("consul", [self.running.consul(members)]),
            "Postgres": ("postgres", [self.running.postgres()]),
        }

    def loads(self, systems: dict[str, tuple[str, list[str]]], callers: int, *options: str, seconds: int = SECONDS) -> dict[str, Measure]:
        return {name: partial(self.load, kind, addresses, callers, *options, seconds=seconds) for name, (kind, addresses) in systems.items()}

    def on_five_nodes(self) -> dict[str, str]:
        return {build: self.running.gateway(program, *self.running.nodes(program)) for build, program in self.builds.items()}

    def on_embedded_node(self) -> dict[str, str]:
        return {build: self.running.embedded(program) for build, program in self.builds.items()}


def durable(bench: Bench) -> Iterator[Figures]:
    running, program = bench.running, bench.builds[INSTALLED]
    systems = {
        "durable": ("redlockd", [running.durable(program)[0]]),
        "etcd": ("etcd", [running.etcd(3)]),
        "memory": ("redlockd", [running.gateway(program, *running.nodes(program, 3))]),
        "Postgres": ("postgres", [running.postgres()]),
    }
    for callers in (1, CALLERS):
        yield from bench.alternate(f"durable {callers}", bench.loads(systems, callers, seconds=DURABLE_SECONDS))
    yield from bench.alternate("durable hot", bench.loads(systems, CALLERS, "--work=contended", seconds=DURABLE_SECONDS))


def zones(bench: Bench) -> Iterator[Figures]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Zones(Path(memory)) as running:
        systems = {"redlockd": running.gateways(bench.builds[INSTALLED]), "etcd": running.members()}
        for case, load in [("zones", ["--callers=12", "--hold-ms=100", "--held=500"]), ("zones hot", ["--callers=12", "--work=contended"])]:
            yield from bench.alternate(case, {name: partial(client, name, *servers, "--seconds=3", *load) for name, servers in systems.items()})


def zones_sharing(bench: Bench) -> Iterator[Figures]:
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Zones(Path(memory)) as running:
        gateways = running.gateways(bench.builds[INSTALLED])
        yield from bench.alternate("sharing", {name: partial(measure_sharing, gateways, target) for name, target in TARGETS.items()})


def zones_semaphore(bench: Bench) -> Iterator[Figures]:
    driver = build_go("go", "work.go", bench.running.directory)
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory, Zones(Path(memory)) as running:
        urls = [f"http://{gateway}" for gateway in running.gateways(bench.builds[INSTALLED])]
        yield from bench.alternate("semaphore", {
            "Plain HTTP, one gateway": partial(measure_semaphore, driver, urls[:1], "--plain"),
            "Plain HTTP, three gateways": partial(measure_semaphore, driver, urls, "--plain"),
            "The Go client, three gateways": partial(measure_semaphore, driver, urls),
            "The same with only 36 workers": partial(measure_semaphore, driver, urls, "--workers=36"),
        })


def freeze(bench: Bench) -> Iterator[Figures]:
    running = bench.running
    gateway, nodes = running.durable(bench.builds[INSTALLED])
    members = running.etcd_members(3)

    def worst_node() -> Figures:
        trials = []
        for node in nodes:
            wait_for(gateway, "/metrics", f"\nredlockd_nodes_voting {len(nodes)}")
            trials.append(measure_freeze(running.process_ids[node], partial(redlockd_caller, gateway)))
        return {figure: max(trial[figure] for trial in trials) for figure in trials[0]}

    def etcd_leader() -> Figures:
        leader, follower, _ = leader_first(members)
        return measure_freeze(running.process_ids[leader], partial(etcd_caller, follower))

    yield from bench.alternate("freeze", {"redlockd, the worst of three nodes": worst_node, "etcd, the leader": etcd_leader})


def pressure(bench: Bench) -> Iterator[Figures]:
    driver = build_driver("go", bench.running.directory)
    slow = [Case("go", rate, distance_ms, 300, gateways) for rate, distance_ms, gateways in [(200, 30, 1), (200, 2, 3), (400, 2, 1), (400, 30, 1)]]
    outages = [Case("go", 200, 0, 0, 1, fault="frozen", seconds=seconds, tls="rsa2048", ttl=30) for seconds in (3, 15)]
    for number, case in enumerate(slow + outages):
        with Services(Path(tempfile.mkdtemp(dir=bench.running.directory))) as running:
            yield {"case": f"pressure {number}", "system": INSTALLED} | measure_pressure(case, bench.builds[INSTALLED], driver, running)


def syncs(bench: Bench) -> Iterator[Figures]:
    gateway, nodes = bench.running.durable(bench.builds[INSTALLED])
    processes = [bench.running.process_ids[node] for node in nodes]
    for row in measure_syncs(gateway, processes, bench.running.directory, partial(report, CLIENT, "redlockd", gateway)):
        yield row | {"system": INSTALLED}


def own(bench: Bench) -> Iterator[Figures]:
    nodes = bench.running.redis(5)
    systems = bench.services(bench.on_five_nodes(), 3)
    systems |= {"webdis": ("webdis", [bench.running.webdis(nodes[0])]), "rslock": ("rslock", nodes)}
    for callers in (1, CALLERS):
        node_redlock = partial(report, "node", BENCH / "node-redlock.mjs", TOOLS, *nodes, str(SECONDS), str(callers))
        yield from bench.alternate(f"own {callers}", bench.loads(systems, callers) | {"node-redlock": node_redlock})


def instructions(bench: Bench) -> Iterator[Figures]:
    """Counts in user space. The difference of two runs leaves out startup and connecting."""
    counts = bench.running.directory / "counts"
    is_native = has_counters()

    def count(command: list[str | Path], cycles: int) -> int:
        valgrind = ["valgrind", "--tool=cachegrind", "--cache-sim=no", "--fair-sched=yes", f"--cachegrind-out-file={counts}"]
        with Services(bench.running.directory) as running:
            gateway = running.gateway(*([] if is_native else valgrind), *command)
            # valgrind translates code when it first runs, which would delay 64 callers too much.
            for callers in (1, 8):
                client("redlockd", gateway, f"--callers={callers}", "--cycles=10")
            perf = ["perf", "stat", "-x,", "-e", "instructions:u", "-o", str(counts), "-p", str(running.process_ids[gateway]), "--"]
            report(*(perf if is_native else []), CLIENT, "redlockd", gateway, f"--callers={CALLERS}", f"--cycles={cycles}")
        return sum(map(int, re.findall(r"(?m)^(\d+),,.*instructions" if is_native else r"(?m)^summary: (\d+)", counts.read_text())))

    few, many = 20, 120
    for build, program in bench.builds.items():
        # Under valgrind, the gateway is too slow for the default timeout.
        command: list[str | Path] = [program, *bench.running.nodes(program), "--node-timeout=5s"]
        per_cycle = (count(command, many) - count(command, few)) // ((many - few) * CALLERS)
        yield {"case": "instructions", "system": build, "instructions": per_cycle, "counter": "perf" if is_native else "valgrind"}


def renewed(bench: Bench) -> Iterator[Figures]:
    """A load that the machine can take, so that processor time can be compared."""
    running, systems = bench.running, dict[str, Measure]()
    for name in [*bench.builds, "etcd"]:
        before = set(running.process_ids.values())
        program = bench.builds.get(name)
        address = running.gateway(program, *running.nodes(program)) if program else running.etcd(3)
        servers = ",".join(map(str, set(running.process_ids.values()) - before))
        options = [f"--callers={CALLERS}", "--seconds=3", "--held=5000", "--hold-ms=100", f"--servers={servers}"]
        systems[name] = partial(client, "redlockd" if program else "etcd", address, *options)
    yield from bench.alternate("renewed", systems)


def usage(processes: set[int]) -> Figures:
    """Returns the sums of processor time, of bytes sent to the disk, and of resident memory."""

    def field(file: str, name: str) -> int:
        return sum(int(Path(f"/proc/{process}/{file}").read_text().split(f"\n{name}:")[1].split()[0]) for process in processes)

    # Linux derives the clock of a process from its id.
    seconds = sum(time.clock_gettime((~process << 3) | 2) for process in processes)
    return {"seconds": seconds, "bytes": field("io", "write_bytes"), "memory_mib": round(field("status", "VmRSS") / 1024, 1)}


def idle(bench: Bench) -> Iterator[Figures]:
    """Servers without locks and requests. They hardly disturb each other, so all are measured at once."""
    running, program = bench.running, bench.builds[INSTALLED]
    starts: dict[str, Callable[[], str]] = {
        "redlockd, three Redis servers, synced to disk": lambda: running.durable(program)[0],
        "etcd, three members": lambda: running.etcd(3),
        "redlockd, five Redis servers, in memory": lambda: running.gateway(program, *running.nodes(program)),
        "redlockd, embedded node": lambda: running.embedded(program),
        "etcd, one member": lambda: running.etcd(1),
    }
    systems = {}
    for name, start in starts.items():
        others = set(running.process_ids.values())
        start()
        systems[name] = set(running.process_ids.values()) - others
    time.sleep(IDLE_SECONDS)
    for _ in range(bench.rounds):
        before = {name: usage(processes) for name, processes in systems.items()}
        time.sleep(IDLE_SECONDS)
        for name, processes in systems.items():
            after = usage(processes)
            cores, written = ((after[figure] - before[name][figure]) / IDLE_SECONDS for figure in ("seconds", "bytes"))
            yield {"case": "idle", "system": name, "cores": round(cores, 5), "bytes_per_second": written, "memory_mib": after["memory_mib"]}


def waiters(bench: Bench) -> Iterator[Figures]:
    systems = bench.services(bench.on_five_nodes(), 3)
    yield from bench.alternate("waiters", bench.loads(systems, CALLERS, "--work=contended"))


def embedded(bench: Bench) -> Iterator[Figures]:
    systems = bench.services(bench.on_embedded_node(), 1)
    for callers in (1, CALLERS):
        yield from bench.alternate(f"embedded {callers}", bench.loads(systems, callers))


def tls(bench: Bench) -> Iterator[Figures]:
    settings, certificate, token = bench.running.credentials(bench.builds[PACKAGED])
    systems = {}
    for build, program in bench.builds.items():
        plain = bench.running.gateway(program, *bench.running.nodes(program))
        secure = bench.running.gateway(program, *bench.running.nodes(program), *settings, certificate=certificate)
        systems[build] = (plain, list[str]())
        systems[f"{build}, TLS"] = (secure, [f"--certificate={certificate}", f"--token-file={token}"])
    for work in ("read", "own"):
        yield from bench.alternate(f"tls {work}", {
            name: partial(bench.load, "redlockd", [gateway], CALLERS, f"--work={work}", *options)
            for name, (gateway, options) in systems.items()
        })


def time_command(*command: str | Path) -> Figures:
    """Runs a command again and again, and returns the percentiles of its time."""
    times: list[float] = []
    while sum(times) < SECONDS or len(times) < 10:
        begun = time.perf_counter()
        # With a timeout, Python would poll for the end of the process, which adds milliseconds.
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        times.append(time.perf_counter() - begun)
    times.sort()
    return {f"p{percent}_us": round(times[len(times) * percent // 100] * 1e6) for percent in (50, 99)}


def command(bench: Bench) -> Iterator[Figures]:
    running = bench.running
    commands: dict[str, list[str | Path]] = {
        build: [bench.builds[build], "lock", f"--server=http://{gateway}", "k", "--", "true"]
        for build, gateway in bench.on_embedded_node().items()
    }
    commands["etcd"] = ["etcdctl", f"--endpoints=http://{running.etcd(1)}", "lock", "k", "true"]
    commands["Consul"] = ["consul", "lock", f"-http-addr=http://{running.consul(1)}", "-shell=false", "k", "true"]
    database = f"postgres://speed@127.0.0.1:{port(running.postgres())}/postgres"
    commands["Postgres"] = ["psql", "-X", database, "-c", "SELECT pg_advisory_lock(1)", "-c", r"\! true"]
    commands["flock"] = ["flock", running.directory / "k", "true"]
    yield from bench.alternate("command", {name: partial(time_command, *words) for name, words in commands.items()})


def sidecar(bench: Bench) -> Iterator[Figures]:
    program = bench.builds[PACKAGED]
    gateway = bench.running.embedded(program)
    (address,) = free_addresses(1)
    bench.running.start(address, program, "lock", "k", f"--server=http://{gateway}", "--listen", address)
    wait_for(address, "/leads")
    for callers in (1, 16):
        yield from bench.alternate(f"sidecar {callers}", {
            "sidecar": partial(bench.load, "get", [address], callers),
            "gateway": partial(bench.load, "get", [gateway], callers, "--path=/locks/k"),
        })


def lists(bench: Bench) -> Iterator[Figures]:
    gateway, nodes = bench.running.start_redlockd(bench.builds[PACKAGED], 5)
    yield {"case": "lists", "system": PACKAGED} | measure_lists(gateway, nodes, thousands=1000)


# These do not need the packaged build, which takes long to make.
INSTALLED_ONLY = (durable, zones, zones_sharing, zones_semaphore, freeze, pressure, syncs, idle)
SCENARIOS = {
    scenario.__name__: scenario
    for scenario in (*INSTALLED_ONLY, own, renewed, instructions, waiters, embedded, tls, command, sidecar, lists)
}


def measure(name: str, builds: dict[str, Path], rounds: int, directory: Path) -> list[Figures]:
    """Runs one scenario, and shows its figures as they come."""
    results = []
    with Services(directory) as running:
        for result in SCENARIOS[name](Bench(running, builds, rounds)):
            print(json.dumps(result), file=sys.stderr)
            results.append(result)
    return results
