"""Makes the tables of README.md and the manual. Each figure is the median of its rounds."""

import re
import statistics
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from results import Results
from scenarios import INSTALLED, PACKAGED

PAGES = ("README.md", "docs/explain/speed.md", "docs/reference/benchmarks.md")
BUILDS = (PACKAGED, INSTALLED)
NAMES = {PACKAGED: "redlockd, packages", INSTALLED: "redlockd, `cargo install`"}
COMMANDS = {
    PACKAGED: "`redlockd lock k -- true`, packages",
    INSTALLED: "`redlockd lock k -- true`, `cargo install`",
    "etcd": "`etcdctl lock k true`",
    "Consul": "`consul lock -shell=false k true`",
    "Postgres": "`psql`, which takes an advisory lock and runs `true`",
    "flock": "`flock k true`, on one machine only",
}
SETUPS = {
    "durable": "redlockd, three Redis servers, synced to disk",
    "etcd": "etcd, three members, synced to disk",
    "memory": "redlockd, three Redis servers, in memory",
    "Postgres": "Postgres advisory locks, one server, in memory",
}


def number(value: float, digits: int = 2) -> str:
    """Rounds to significant digits, since the rounds differ by more than the next digit."""
    rounded = float(f"{value:.{digits}g}")
    return f"{rounded:,.0f}" if rounded >= 10 else f"{rounded:#.{digits}g}"


def ms(microseconds: float) -> str:
    return f"{number(microseconds / 1000)} ms"


def markdown(head: list[str], rows: Iterable[list[str]]) -> str:
    """Returns a table whose columns, after the first, hold numbers."""
    first, *others = (f"| {' | '.join(row)} |" for row in [head, *rows])
    return "\n".join([first, "|---|" + "--:|" * (len(head) - 1), *others])


def times(results: Results, case: str, system: str, prefix: str = "") -> list[str]:
    """Returns the cells for p50 and p99."""
    return [ms(results.median(case, system, prefix + figure)) for figure in ("p50_us", "p99_us")]


def spread(values: list[float]) -> str:
    """Returns the median and the range."""
    return f"{number(statistics.median(values))} ({number(min(values))}–{number(max(values))})"


def ratio(results: Results, case: str, system: str, figure: str, base: str = "etcd") -> str:
    """Returns a figure relative to that of another system in the same round."""
    rounds = zip(results.values(case, system, figure), results.values(case, base, figure), strict=True)
    return "1" if system == base else spread([own / other for own, other in rounds])


def load(results: Results, case: str, system: str) -> list[str]:
    """Returns the cells for the name, the rate with its range, p50, p99 and the memory."""
    rates = results.values(case, system, "per_second")
    memory = results.values(case, system, "memory_mib")
    return [
        NAMES.get(system, system), spread(rates),
        *times(results, case, system), f"{statistics.median(memory):.0f} MiB" if memory else "",
    ]


def own_locks(results: Results, scenario: str) -> str:
    # Postgres is one server in both scenarios. It appears only among the single servers.
    systems = [system for system in results.systems(f"{scenario} 64") if (scenario, system) != ("own", "Postgres")]
    head = ["System", "Locks per second (range)", "p50", "p99", "Gateway memory", "1 caller, p50", "1 caller, p99"]
    return markdown(head, (load(results, f"{scenario} 64", system) + times(results, f"{scenario} 1", system) for system in systems))


def tls(results: Results) -> str:
    rows = []
    for case, unit in [("tls own", "Locks"), ("tls read", "Reads")]:
        for build in BUILDS:
            secure = f"{build}, TLS"
            rate, relative = results.median(case, secure, "per_second"), ratio(results, case, secure, "per_second", build)
            rows.append([f"{unit}: {NAMES[build]}", number(rate), *times(results, case, secure), relative])
    return markdown(["64 callers", "Per second", "p50", "p99", "Relative rate (range)"], rows)


def readme(results: Results) -> str:
    return markdown(["", "Median acquire, 1 caller", "Locks per second, 64 callers", "Locks per second, one hot lock"], (
        [name, ms(results.median("durable 1", system, "p50_us")),
         *(number(results.median(case, system, "per_second")) for case in ("durable 64", "durable hot"))]
        for system, name in SETUPS.items()
    ))


def durable(results: Results) -> str:
    return "\n\n".join(
        markdown([title, "Locks per second (range)", "Relative (range)", "p50", "p99"], (
            [name, spread(results.values(case, system, "per_second")), ratio(results, case, system, "per_second"), *times(results, case, system)]
            for system, name in SETUPS.items()
        ))
        for case, title in [("durable 1", "1 caller"), ("durable 64", "64 callers"), ("durable hot", "One hot lock")]
    )


def zones(results: Results) -> str:
    head = ["System", "Acquire, p50", "p99", "Relative p50 (range)", "Renewal, p50", "p99", "Hot lock, grants per second (range)"]
    return markdown(head, (
        [system, *times(results, "zones", system), ratio(results, "zones", system, "p50_us"), *times(results, "zones", system, "renew_"),
         spread(results.values("zones hot", system, "per_second"))] for system in results.systems("zones")
    ))


def zones_sharing(results: Results) -> str:
    return markdown(["Request", "Acquire, p50", "p99", "Grants per second (range)"], (
        [kind, *times(results, "sharing", kind), spread(results.values("sharing", kind, "per_second"))] for kind in results.systems("sharing")
    ))


def zones_semaphore(results: Results) -> str:
    head = ["Callers", "Slots in use, percent (range)", "Worst overtaking, ms (range)", "The same after the first second"]
    return markdown(head, (
        [kind, *(spread(results.values("semaphore", kind, figure)) for figure in ("used", "passed_ms", "passed_after_rush_ms"))]
        for kind in results.systems("semaphore")
    ))


def freeze(results: Results) -> str:
    return markdown(["Frozen server", "Longest pause of all callers, ms (range)", "Slowest acquire and release, ms (range)"], (
        [system, *(spread([time / 1000 for time in results.values("freeze", system, figure)]) for figure in ("pause_us", "slowest_us"))]
        for system in results.systems("freeze")
    ))


def pressure(results: Results) -> str:
    columns = {
        "fault": "Nodes", "TLS": "TLS", "locks/s": "Locks per second", "distance": "Usual round trip", "gateways": "Gateways", "lost": "Leases lost",
        "errors": "Errors, second token", "granted": "Granted, first token", "requests": "Requests per call", "back": "Back after",
    }
    return markdown(list(columns.values()), ([str(row[column]) for column in columns] for row in results.rows))


def syncs(results: Results) -> str:
    return markdown(["Operation", "Syncs per operation", "Background syncs per second"], (
        [row["case"], f"{row['locks'] / row['operations']:.2g}", f"{row['background'] / row['seconds']:.0f}"]
        for row in results.rows
    ))


def waiters(results: Results) -> str:
    head = ["System", "Grants per second (range)", "p50", "p99", "Gateway memory"]
    return markdown(head, (load(results, "waiters", system) for system in results.systems("waiters")))


def renewed(results: Results) -> str:
    return markdown(["System", "Cores used by all servers", "Relative (range)", "Locks per second", "p50", "p99"], (
        [NAMES.get(system, system), number(results.median("renewed", system, "cores")), ratio(results, "renewed", system, "cores"),
         number(results.median("renewed", system, "per_second")), *times(results, "renewed", system)] for system in results.systems("renewed")
    ))


def idle(results: Results) -> str:
    return markdown(["System", "Percent of a core (range)", "Memory", "Writes per second, without the file system's journal"], (
        [system, spread([100 * cores for cores in results.values("idle", system, "cores")]),
         f"{results.median('idle', system, 'memory_mib'):.0f} MiB",
         f"{statistics.mean(results.values('idle', system, 'bytes_per_second')) / 1000:.1f} kB"] for system in results.systems("idle")
    ))


def instructions(results: Results) -> str:
    """Only for the terminal. valgrind changes the size of the gateway's batches, so compare only counts of the same tool."""
    head = ["64 callers", f"Instructions per acquire and release, counted by {results.rows[0]['counter']}"]
    return markdown(head, ([NAMES[row["system"]], number(row["instructions"], 3)] for row in results.rows))


def command(results: Results) -> str:
    return markdown(["Command", "Time, p50", "p99", "Relative p50 (range)"], (
        [COMMANDS[system], *times(results, "command", system), ratio(results, "command", system, "p50_us")] for system in results.systems("command")
    ))


def sidecar(results: Results) -> str:
    lines = []
    for system, name in [("sidecar", "The sidecar's `GET /`"), ("gateway", "The gateway's `GET /locks/k`")]:
        one, many = (number(results.median(f"sidecar {callers}", system, "per_second")) for callers in (1, 16))
        lines.append(f"- {name}: {one} requests per second over one connection, {many} over 16.")
    return "\n".join(lines)


def lists(results: Results) -> str:
    page_ms, all_s = (results.median("lists", PACKAGED, figure) for figure in ("page_ms", "all_s"))
    return f"- A million held locks: {page_ms:.0f} ms for a page of 1,000, and {all_s:.0f} s for all."


TABLES: dict[str, Callable[[Results], str]] = {
    **{table.__name__: table for table in (readme, durable, zones, zones_sharing, zones_semaphore, freeze, pressure, syncs, idle, renewed, instructions, waiters, tls, command, sidecar, lists)},
    **{scenario: partial(own_locks, scenario=scenario) for scenario in ("own", "embedded")},
}


def caption(results: Results, prose: str) -> str:
    """Returns the version, the rounds and the hardware, without what the page's prose already states.

    The prose is not generated, because it also covers figures that bench/run does not measure.
    """
    version = re.search(r"figures were measured with (redlockd \S+)\.", prose)
    is_stated = version and results.caption().startswith(f"{version[1]},")
    run = f"{results.rounds().capitalize()}." if is_stated else results.caption()
    return run if results.hardware() in prose else f"{run} {results.hardware()}"


def block(name: str, runs: dict[str, Results], prose: str = "") -> str:
    """Returns the Markdown for a scenario or another marker. A table gets the results of only one run."""
    if name == "versions":
        versions = {f"{program} {version}" for run in runs.values() for program, version in run.setup["versions"].items()}
        return f"Versions: {', '.join(sorted(versions, key=str.lower))}."
    results = runs["durable" if name == "readme" else name]
    return f"{TABLES[name](results)}\n\n{caption(results, prose)}"


def rewrite(page: Path, runs: dict[str, Results]) -> None:
    """Replaces what stands between each `<!-- bench/run: NAME -->` and the next `<!-- end -->`."""
    marked = re.compile(r"(<!-- bench/run: ([\w ]+) -->).*?(<!-- end -->)", re.DOTALL)
    text = page.read_text()
    prose = marked.sub("", text)
    page.write_text(marked.sub(lambda found: f"{found[1]}\n\n{block(found[2], runs, prose)}\n\n{found[3]}", text))
