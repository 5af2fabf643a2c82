"""Builds the programs in `drivers`, and runs them as the callers of the pressure benchmark.

A program `drivers/call.*` reads one key per line, and starts a call for it at once, with a wait of 5 s. It keeps a key under `held/`
for good, with a TTL of `HELD_SECONDS`, and releases any other at once. It prints `started KEY`, `granted KEY` and `failed KEY`.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DRIVERS = ROOT / "bench/drivers"
# The version in the go.mod of a program decides what it offers in a TLS handshake. ML-KEM came with 1.24.
GO_CLIENTS = {"go": "1.27", "go1.23": "1.23"}
CLIENTS = (*GO_CLIENTS, "python", "typescript", "rust")


def export(language: str, commit: str, directory: Path) -> Path:
    """Returns a new folder in `directory` with the client of that commit."""
    folder = Path(tempfile.mkdtemp(dir=directory))
    archive = subprocess.check_output(["git", "archive", f"{commit}:clients/{language}"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    return folder


def build_go(client: str, driver: str, directory: Path) -> list[str]:
    """Builds a file of `drivers` within a copy of the Go client, and returns its command."""
    name, _, commit = client.partition("@")
    if commit:
        module = export("go", commit, directory)
    else:
        module = Path(tempfile.mkdtemp(dir=directory))
        shutil.copytree(ROOT / "clients/go", module, dirs_exist_ok=True)
    script = 'source .ci/tools.sh && install_go && go -C "$0" mod edit -go "$2" && go -C "$0" build -o driver "$1"'
    subprocess.run(["bash", "-c", script, module, DRIVERS / driver, GO_CLIENTS[name]], cwd=ROOT, check=True)
    return [str(module / "driver")]


def build(client: str, directory: Path, driver: str = "call") -> list[str]:
    """Returns the command of a client's driver. `go@COMMIT` is the Go client of that commit, and the same for Python and TypeScript.

    Rust has only the driver `call` here. Its driver `cycle` is built with the load client.
    """
    match client.split("@"):
        case ["python", *commit]:
            package = export("python", commit[0], directory) if commit else ROOT / "clients/python"
            return ["env", f"PYTHONPATH={package}/src", sys.executable, str(DRIVERS / f"{driver}.py")]
        case ["typescript", *commit]:
            package = export("typescript", commit[0], directory) if commit else ROOT / "clients/typescript"
            subprocess.run("npm ci --silent && npm run --silent build", shell=True, cwd=package, check=True)
            return ["node", str(DRIVERS / f"{driver}.mjs"), str(package)]
        case ["rust"]:
            subprocess.run(["cargo", "build", "--release", "--locked", "--quiet", "--example", "pressure"], cwd=ROOT, check=True)
            return [str(ROOT / "target/release/examples/pressure")]
        case [name, *_] if name in GO_CLIENTS:
            return build_go(client, f"{driver}.go", directory)
    sys.exit(f"There is no client {client!r}. Use one of {', '.join(CLIENTS)}. All but rust may end in @COMMIT.")


class Team(contextlib.ExitStack):
    """Processes that share an API token, and take turns to make calls."""

    def __init__(self, command: list[str], processes: int, settings: dict[str, str], log: Path) -> None:
        super().__init__()
        self.calls: dict[str, dict[str, float]] = {}
        """For each key, when it was `due`, and the time of each event that its driver has printed."""
        self.processes: list[subprocess.Popen[str]] = []
        environment = os.environ | settings
        warnings = self.enter_context(log.open("a"))
        for _ in range(processes):
            process = subprocess.Popen(command, env=environment, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=warnings)
            self.callback(process.wait)
            self.callback(process.kill)
            self.processes.append(process)
            threading.Thread(target=self._record, args=[process], daemon=True).start()

    def call(self, key: str, due: float) -> None:
        self.calls[key] = {"due": due}
        print(key, file=self.processes[len(self.calls) % len(self.processes)].stdin, flush=True)

    def under(self, prefix: str) -> list[dict[str, float]]:
        return [call for key, call in self.calls.items() if key.startswith(prefix)]

    def _record(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout or []:
            event, key = line.split()
            self.calls[key][event] = time.monotonic()
