#!/usr/bin/env python3
"""Tests that `lead` outlasts a gateway that starts late, and that wrong settings end a call with their cause.

    late_gateway.py REDLOCKD DRIVER...

Each DRIVER is the command of a conformance driver, as one argument.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
from asyncio.subprocess import DEVNULL
from contextlib import closing, suppress
from pathlib import Path

from failover import Links, Processes, call
from hand_over import Case, run_driver
from ports import free_port

# A call that is no leader gives up after three attempts.
FAILED_ACQUIRES = 4
NOT_FOUND = b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
INTERNAL_ERROR, HANDSHAKE_FAILURE = (bytes([21, 3, 3, 0, 2, 2, alert]) for alert in (80, 40))


class LateGateway(Links):
    """A proxy that responds with `refusal` and closes the connection, until several acquires have failed."""

    def __init__(self, refusal: bytes) -> None:
        self.refusal, self.failed = refusal, 0

    async def before(self, url: str) -> str:
        """Starts the proxy, and returns its URL."""
        host, _, port = url.rpartition(":")
        return f"{host}:{await self.open(int(port))}"

    async def serve(self, node: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.failed >= FAILED_ACQUIRES:
            await super().serve(node, reader, writer)
            return
        with closing(writer), suppress(OSError):
            request = await reader.read(65536)
            # A TLS handshake does not show the method. An alert that never passes must end the leader.
            self.failed += request.startswith(b"POST") or self.refusal == INTERNAL_ERROR
            writer.write(self.refusal)


async def start_untrusted_gateway(processes: Processes, folder: str, redlockd: str) -> str:
    key, certificate, port = f"{folder}/tls.key", f"{folder}/tls.crt", free_port()
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=gateway"
    extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    command = *request.split(), *extensions.split(), "-keyout", key, "-out", certificate
    assert await (await processes.start(*command, stderr=DEVNULL)).wait() == 0
    metrics = f"127.0.0.1:{free_port()}"
    tls = f"--tls-cert-file={certificate}", f"--tls-key-file={key}"
    addresses = f"--listen=127.0.0.1:{port}", f"--metrics-listen={metrics}"
    await processes.start(redlockd, *addresses, f"--data-dir={folder}/data", *tls, stderr=DEVNULL)
    await call("GET", f"http://{metrics}/readyz")
    return f"https://127.0.0.1:{port}"


async def main(folder: str, redlockd: str, *drivers: str) -> None:
    async with Processes() as processes:
        _, url = await processes.start_gateway(redlockd, await processes.start_nodes(redlockd, folder))
        untrusted = await start_untrusted_gateway(processes, folder, redlockd)
        missing = str(Path(folder, "missing-token"))

        async def test(number: int, driver: str) -> None:
            rejecting = await LateGateway(HANDSHAKE_FAILURE).before(untrusted)
            # A part of each error, with its case. Cases with the same servers share a client.
            failing: list[tuple[str, Case]] = [
                (missing, {"name": "call without a token", "servers": f"{url}/", "token_file": missing}),
                (missing, {"name": "leader without a token", "servers": f"{url}/", "token_file": missing, "lead": True}),
                ("certificate", {"name": "leader without the CA", "servers": untrusted, "lead": True}),
                (rejecting.removeprefix("https://"), {"name": "rejected leader", "servers": rejecting, "lead": True}),
                ("key", {"name": "leader with a bad\tkey", "servers": url, "lead": True}),
            ]
            late: dict[str, Case] = {
                "closed": {"servers": await LateGateway(b"").before(url)},
                "404": {"servers": await LateGateway(NOT_FOUND).before(url)},
                "alert": {"servers": await LateGateway(INTERNAL_ERROR).before(untrusted), "ca_file": f"{folder}/tls.crt"},
            }
            leaders: list[Case] = [dict(case, name=f"leader/{name}/{number}", lead=True) for name, case in late.items()]
            cases = [dict(case, ttl=30_000, work=0) for case in (*leaders, *(case for _, case in failing))]
            outcomes = await run_driver(processes, driver, cases)
            for leader in leaders:
                assert outcomes[leader["name"]]["result"] == "done", (driver, outcomes)
                assert outcomes[leader["name"]]["token"] > 0, (driver, outcomes)
            for cause, case in failing:
                outcome = outcomes[case["name"]]
                assert outcome["result"] in ("unavailable", "refused"), (driver, outcome)
                assert cause in outcome["error"], (driver, outcome)
                assert cause != missing or "Start a gateway" not in outcome["error"], (driver, outcome)
            print("ok   leads after a late start, and fails with wrong settings:", driver)

        await asyncio.gather(*(test(number, driver) for number, driver in enumerate(drivers)))


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        asyncio.run(main(scratch, *sys.argv[1:]))
