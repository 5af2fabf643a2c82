"""Makes the tables of README.md and the manual. Each figure is the median of its rounds."""

import re
import statistics
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path

from kinds import KINDS, PLAIN
from results import Results

PAGES = ("README.md", "docs/reference/benchmarks.md")
SETUPS = {
    "durable": "redlockd, three gateways and Redis servers, synced to disk",
    "ZooKeeper": "ZooKeeper, three servers, synced to disk",
    "etcd": "etcd, three members, synced to disk",
    "TLS": "redlockd as in the first row, with TLS and an API token",
    "one gateway": "redlockd as in the first row, with one gateway",
    "embedded": "redlockd, embedded node, synced to disk",
    "memory": "redlockd, three gateways and Redis servers, in memory",
    "Postgres": "Postgres advisory locks, one server, in memory",
}
HEADLINES = ("durable", "ZooKeeper", "etcd", "memory", "Postgres")
RIVALS = ("ZooKeeper", "etcd")
FEW_CALLERS = "3 callers"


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


def ratio(above: list[float], below: list[float]) -> str:
    """Returns the ratio of two figures within each round."""
    return "1" if above == below else spread([one / other for one, other in zip(above, below, strict=True)])


def memory(results: Results, system: str) -> str:
    """Returns the most resident memory that a system had after any round."""
    sizes = [row["memory_mib"] for row in results.rows if row["system"] == system and "memory_mib" in row]
    return f"{number(max(sizes))} MiB" if sizes else ""


def hot_lock(results: Results, own: str) -> str:
    """Returns the table for a few callers on one lock. Their cases are named after their number."""

    def row(case: str, system: str) -> list[str]:
        rates, waits = (partial(results.values, case, figure=figure) for figure in ("per_second", "p99_us"))
        return [
            f"{case}: {'redlockd' if system == own else system}", spread(rates(system)), ratio(rates(own), rates(system)),
            ms(statistics.median(waits(system))), ratio(waits(system), waits(own)),
        ]

    cases = dict.fromkeys(row["case"] for row in results.rows if " callers" in row["case"])
    head = ["Callers on one lock", "Grants per second (range)", "Lead of redlockd (range)", "Wait, p99", "Lead of redlockd (range)"]
    return markdown(head, (row(case, system) for case in cases for system in (own, *RIVALS)))


def readme(results: Results) -> str:
    head = ["", "Median acquire, 1 caller", "Locks per second, 64 callers", "The same, 3 callers on one lock", "64 callers on one lock", "Memory"]
    return markdown(head, (
        [SETUPS[system], ms(results.median("durable 1", system, "p50_us")),
         *(number(results.median(case, system, "per_second")) for case in ("durable 64", FEW_CALLERS, "durable hot")), memory(results, system)]
        for system in HEADLINES
    ))


def durable(results: Results) -> str:
    def row(case: str, system: str) -> list[str]:
        first, rates = (results.values(case, name, "per_second") for name in ("durable", system))
        return [SETUPS[system], spread(rates), ratio(first, rates), *times(results, case, system)]

    tables = (
        markdown([title, "Locks per second (range)", "Lead of the first row (range)", "p50", "p99"], (row(case, system) for system in SETUPS))
        for case, title in [("durable 1", "1 caller"), ("durable 64", "64 callers"), ("durable hot", "64 callers on one lock")]
    )
    return "\n\n".join([*tables, hot_lock(results, "durable")])


def zones(results: Results) -> str:
    def acquires(case: str, system: str) -> list[str]:
        lead = ratio(results.values(case, system, "p50_us"), results.values(case, "redlockd", "p50_us"))
        renewals = times(results, case, system, "renew_") if results.values(case, system, "renew_p50_us") else ["", ""]
        return [system, *times(results, case, system), lead, *renewals]

    systems, lead = ("redlockd", *RIVALS), "Lead of redlockd (range)"
    tables = [
        markdown([f"{rate} locks a second", "Acquire, p50", "p99", lead, "Renewal, p50", "p99"], (acquires(f"zones {rate}", system) for system in systems))
        for rate in (20, 200)
    ]
    return "\n\n".join([*tables, hot_lock(results, "redlockd")])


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


def syncs(results: Results) -> str:
    return markdown(["Operation", "Syncs per operation", "Background syncs per second"], (
        [row["case"], f"{row['locks'] / row['operations']:.2g}", f"{row['background'] / row['seconds']:.0f}"]
        for row in results.rows
    ))


def idle(results: Results) -> str:
    return markdown(["System", "Percent of a core (range)", "Memory", "Writes per second, without the file system's journal"], (
        [system, spread([100 * cores for cores in results.values("idle", system, "cores")]),
         f"{results.median('idle', system, 'memory_mib'):.0f} MiB",
         f"{statistics.mean(results.values('idle', system, 'bytes_per_second')) / 1000:.1f} kB"] for system in results.systems("idle")
    ))


def clients(results: Results) -> str:
    kinds = [kind for kind in KINDS if kind != PLAIN]

    def row(case: str, client: str) -> list[str]:
        rounds = [row for row in results.rows if (row["case"], row["system"]) == (case, client)]
        relative = (number(statistics.median(row[kind] / row[PLAIN] for row in rounds)) if kind in rounds[0] else "" for kind in kinds)
        return [client, ms(results.median(case, client, PLAIN)), *relative]

    return "\n\n".join(
        markdown([title, PLAIN, *kinds], (row(case, client) for client in results.systems(case)))
        for case, title in [("clients durable", "Durable nodes, HTTPS"), ("clients memory", "Nodes in memory, HTTP")]
    )


TABLES: dict[str, Callable[[Results], str]] = {
    table.__name__: table for table in (readme, durable, zones, zones_sharing, zones_semaphore, freeze, syncs, idle, clients)
}


def block(name: str, runs: dict[str, Results]) -> str:
    """Returns the Markdown for a scenario or another marker. A table gets the results of only one run."""
    if name == "versions":
        versions = {f"{program} {version}" for run in runs.values() for program, version in run.setup["versions"].items()}
        return f"Versions: {', '.join(sorted(versions, key=str.lower))}."
    results = runs["durable" if name == "readme" else name]
    return f"{TABLES[name](results)}\n\n{results.caption()} {results.hardware()}"


def rewrite(page: Path, runs: dict[str, Results]) -> None:
    """Replaces what stands between each `<!-- bench/run: NAME -->` and the next `<!-- end -->`."""
    marked = re.compile(r"(<!-- bench/run: ([\w ]+) -->).*?(<!-- end -->)", re.DOTALL)
    page.write_text(marked.sub(lambda found: f"{found[1]}\n\n{block(found[2], runs)}\n\n{found[3]}", page.read_text()))
