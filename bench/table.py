"""Makes the tables of README.md and docs/explain/speed.md. Each figure is the median of its rounds."""

import re
import statistics
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from scenarios import INSTALLED, PACKAGED, Figures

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


@dataclass
class Results:
    """The content of results.json."""

    setup: Figures
    rows: list[Figures]

    def systems(self, case: str) -> list[str]:
        return list(dict.fromkeys(row["system"] for row in self.rows if row["case"] == case))

    def values(self, case: str, system: str, figure: str) -> list[float]:
        return [row[figure] for row in self.rows if (row["case"], row["system"]) == (case, system) and figure in row]

    def median(self, case: str, system: str, figure: str) -> float:
        return statistics.median(self.values(case, system, figure))

    def hardware(self) -> str:
        return f"{self.setup['cores']} cores ({self.setup['processor']})"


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


def times(results: Results, case: str, system: str) -> list[str]:
    """Returns the cells for p50 and p99."""
    return [ms(results.median(case, system, figure)) for figure in ("p50_us", "p99_us")]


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
    # Postgres is one server in both scenarios. As in the plot, it appears only among the single servers.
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
    systems = [
        ("redlockd ([packaged build](docs/how-to/install.md)), five Redis servers, in memory", "own", PACKAGED),
        ("etcd, three members, synced to disk", "own", "etcd"),
        ("Postgres advisory locks, one server, in memory", "embedded", "Postgres"),
    ]
    rows = [
        [name, number(results.median(f"{case} 64", system, "per_second")), ms(results.median(f"{case} 1", system, "p50_us"))]
        for name, case, system in systems
    ]
    table = markdown(["", "Locks per second, 64 callers", "Median acquire, 1 caller"], rows)
    return f"{table}\n\nAll servers and clients shared {results.hardware()}."


def blocks(results: Results) -> dict[str, str]:
    """Returns the Markdown for all that was measured, by the name of its marker."""
    setup = results.setup
    versions = ", ".join(f"{name} {version}" for name, version in setup["versions"].items())
    release = " ".join(setup["builds"][PACKAGED].split()[:2])
    found = {
        "setup": f"All servers and clients shared {results.hardware()}. Versions: {release}, {versions}. "
                 f"Rounds of one second: {setup['rounds']}.",
    }
    found |= {scenario: own_locks(results, scenario) for scenario in ("own", "embedded") if results.systems(f"{scenario} 64")}
    if systems := results.systems("waiters"):
        head = ["System", "Handovers per second (range)", "p50", "p99", "Gateway memory"]
        found["waiters"] = markdown(head, (load(results, "waiters", system) for system in systems))
    if systems := results.systems("renewed"):
        found["renewed"] = markdown(["System", "Cores used by all servers", "Relative (range)", "Locks per second", "p50", "p99"], (
            [NAMES.get(system, system), number(results.median("renewed", system, "cores")), ratio(results, "renewed", system, "cores"),
             number(results.median("renewed", system, "per_second")), *times(results, "renewed", system)] for system in systems
        ))
    if systems := results.systems("idle"):
        found["idle"] = markdown(["System", "Percent of a core (range)", "Memory", "Writes per second, without the file system's journal"], (
            [system, spread([100 * cores for cores in results.values("idle", system, "cores")]),
             f"{results.median('idle', system, 'memory_mib'):.0f} MiB",
             f"{statistics.mean(results.values('idle', system, 'bytes_per_second')) / 1000:.1f} kB"] for system in systems
        ))
    if results.systems("tls own"):
        found["tls"] = tls(results)
    # Only for the terminal. valgrind changes the size of the gateway's batches, so compare only counts of the same tool.
    if rows := [row for row in results.rows if row["case"] == "instructions"]:
        head = ["64 callers", f"Instructions per acquire and release, counted by {rows[0]['counter']}"]
        found["instructions"] = markdown(head, ([NAMES[row["system"]], number(row["instructions"], 3)] for row in rows))
    if systems := results.systems("command"):
        found["command"] = markdown(["Command", "Time, p50", "p99", "Relative p50 (range)"], (
            [COMMANDS[system], *times(results, "command", system), ratio(results, "command", system, "p50_us")] for system in systems
        ))
    if results.systems("sidecar 1"):
        lines = []
        for system, name in [("sidecar", "The sidecar's `GET /`"), ("gateway", "The gateway's `GET /locks/k`")]:
            one, many = (number(results.median(f"sidecar {callers}", system, "per_second")) for callers in (1, 16))
            lines.append(f"- {name}: {one} requests per second over one connection, {many} over 16.")
        found["sidecar"] = "\n".join(lines)
    if results.systems("lists"):
        page_ms, all_s = (results.median("lists", PACKAGED, figure) for figure in ("page_ms", "all_s"))
        found["lists"] = f"- A million held locks: {page_ms:.0f} ms for a page of 1,000, and {all_s:.0f} s for all."
    return found


def measured(results: Results) -> str:
    """Returns all tables, for the terminal."""
    return "\n\n".join(f"{name}:\n{text}" for name, text in blocks(results).items() if text)


def rewrite(page: Path, results: Results) -> None:
    """Replaces what stands between each `<!-- bench/run: NAME -->` and the next `<!-- end -->`."""
    texts = blocks(results) | {"readme": readme(results)}
    marked = re.compile(r"(<!-- bench/run: ([\w ]+) -->).*?(<!-- end -->)", re.DOTALL)
    page.write_text(marked.sub(lambda found: f"{found[1]}\n\n{texts[found[2]]}\n\n{found[3]}", page.read_text()))
