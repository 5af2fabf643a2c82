"""Reads and writes results.json. Each scenario has its own setup, so that it can be measured again without the others."""

import json
import statistics
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

FILE = Path(__file__).resolve().parent / "results.json"

Figures = dict[str, Any]


@dataclass
class Results:
    """One run of one scenario."""

    setup: Figures
    rows: list[Figures]

    def systems(self, case: str) -> list[str]:
        return list(dict.fromkeys(row["system"] for row in self.rows if row["case"] == case))

    def values(self, case: str, system: str, figure: str) -> list[float]:
        return [row[figure] for row in self.rows if (row["case"], row["system"]) == (case, system) and figure in row]

    def median(self, case: str, system: str, figure: str) -> float:
        return statistics.median(self.values(case, system, figure))

    def rounds(self) -> str:
        count = max(Counter((row["case"], row["system"]) for row in self.rows).values())
        return f"{count} rounds" if count > 1 else "one run"

    def caption(self) -> str:
        """Returns the sentence that names the version and the rounds."""
        return f"redlockd {self.setup['version'].split()[1]}, {self.rounds()}."

    def hardware(self) -> str:
        return f"All servers and clients shared {self.setup['cores']} cores ({self.setup['processor']})."


def load() -> dict[str, Results]:
    return {scenario: Results(**run) for scenario, run in json.loads(FILE.read_text()).items()}


def save(runs: dict[str, Results]) -> None:
    """Writes one line for each row."""
    entries = []
    for scenario, run in runs.items():
        rows = ",\n".join(map(json.dumps, run.rows))
        entries.append(f'"{scenario}": {{"setup": {json.dumps(run.setup)}, "rows": [\n{rows}\n]}}')
    FILE.write_text("{\n" + ",\n".join(entries) + "\n}\n")
