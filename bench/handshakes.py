#!/usr/bin/env python3
"""Compares the processor time that builds of redlockd need for a new TLS connection with one request.

The builds take turns. Each cell has the median, its ratio to that of the first build, and the key exchange.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
from pathlib import Path

from callers import GO_CLIENTS, build_go
from costs import processor_time
from pressure import print_row
from services import Services

ROUNDS, CONNECTIONS = 7, 100


def compare(running: Services, programs: list[Path], key: str, driver: list[str]) -> list[str]:
    """Returns the cell of each program."""
    tls, certificate = running.certificate(key)
    times: dict[str, list[float]] = {}
    for program in programs:
        data = tempfile.mkdtemp(dir=running.directory)
        times[running.gateway(program.resolve(), f"--data-dir={data}", *tls, certificate=certificate)] = []
    environment, groups = os.environ | {"SSL_CERT_FILE": str(certificate)}, {}
    for gateway in list(times) * ROUNDS:
        process = running.process_ids[gateway]
        before = processor_time(process)
        output = subprocess.check_output([*driver, f"https://{gateway}/livez", str(CONNECTIONS)], env=environment, text=True)
        times[gateway].append(1000 * (processor_time(process) - before) / CONNECTIONS)
        (groups[gateway],) = set(output.splitlines())
    medians = [statistics.median(rounds) for rounds in times.values()]
    return [f"{median:.2g} ms ({median / medians[0]:.2f}), {group}" for median, group in zip(medians, groups.values())]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", nargs="+", type=Path, metavar="PROGRAM", help="an optimised build of redlockd")
    programs = parser.parse_args().programs
    print_row("client", "key", *programs)
    print_row(*["---"] * (2 + len(programs)))
    with tempfile.TemporaryDirectory() as directory:
        for client in GO_CLIENTS:
            driver = build_go(client, "connect.go", Path(directory))
            for key in "p256", "rsa2048":
                with Services(Path(directory)) as running:
                    print_row(client, key, *compare(running, programs, key, driver))


if __name__ == "__main__":
    main()
