"""The servers of the pressure benchmark, and the faults that they suffer."""

import contextlib
import http.client
import os
import re
import signal
import ssl
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from delay import Delay
from servers import free_addresses
from services import DURABLE, Services, named, wait_for

FAULTS = ("slow", "frozen", "cut")


@dataclass
class Case:
    """One run. The options of pressure.py explain the fields."""

    client: str
    rate: int
    distance_ms: int
    slower_ms: int
    gateways: int
    fault: str = "slow"
    seconds: int = 15
    tls: str = "off"
    burst: int = 0
    leases: int = 18
    ttl: int = 10


@contextlib.contextmanager
def pinned(core: int) -> Iterator[None]:
    """Pins this thread to a core, and with it the threads and processes that it starts."""
    before = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {core})
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)


class Cluster:
    """Durable nodes, and gateways with two tokens behind one address. All of them run on one core."""

    def __init__(self, running: Services, program: Path, case: Case, core: int) -> None:
        self._case = case
        self._log = running.directory / "servers.log"
        self._links = [running.enter_context(Delay(case.distance_ms / 1000)) for _ in range(case.gateways)]
        self._metrics = free_addresses(case.gateways)
        file = running.directory / "tokens.toml"
        new_token: list[str | Path] = [program, "token", "new", "--allow", "*:", "--file", file, "--name"]
        self.tokens = [subprocess.check_output([*new_token, name], text=True).strip() for name in ("busy", "other")]
        self._certificate: Path | None
        tls, self._certificate = ([], None) if case.tls == "off" else running.certificate(case.tls)
        self._trust = ssl.create_default_context(cafile=self._certificate)
        settings = [*DURABLE, *tls, f"--tokens-file={file}", "--audit", "--grace=1s"]
        with pinned(core):
            nodes = running.durable_redis(3)
            subprocess.run([program, "init", *named(nodes), *DURABLE], check=True, stdout=subprocess.DEVNULL)
            gateways = []
            for link, metrics in zip(self._links, self._metrics):
                is_direct = case.fault == "frozen" and case.distance_ms == 0
                options = named(nodes if is_direct else [link.before(node) for node in nodes])
                gateways.append(running.gateway(program, *options, *settings, f"--metrics-listen={metrics}", certificate=self._certificate))
            self._address = running.balancer(gateways) if len(gateways) > 1 else gateways[0]
        self._majority = [running.process_ids[node] for node in nodes[:2]]
        running.callback(self.set_fault, False)  # A frozen server would not exit.

    def set_fault(self, is_on: bool) -> None:
        usual = self._case.distance_ms / 1000
        match self._case.fault:
            case "slow":
                for link in self._links:
                    link.round_trip = usual + (self._case.slower_ms / 1000 if is_on else 0)
            case "cut":
                self._links[0].round_trip = 3600 if is_on else usual
            case "frozen":
                for process in self._majority:
                    os.kill(process, signal.SIGSTOP if is_on else signal.SIGCONT)

    def environment(self, token: str) -> dict[str, str]:
        """Returns the variables for a driver of any client."""
        scheme = "https" if self._certificate else "http"
        trust = ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "REDLOCKD_CA_FILE") if self._certificate else ()
        variables = {"REDLOCKD_SERVER": f"{scheme}://{self._address}", "REDLOCKD_TOKEN": token, "HELD_SECONDS": str(self._case.ttl)}
        return variables | dict.fromkeys(trust, str(self._certificate))

    def connect(self) -> http.client.HTTPConnection:
        if self._certificate:
            return http.client.HTTPSConnection(self._address, timeout=2, context=self._trust)
        return http.client.HTTPConnection(self._address, timeout=2)

    def connections(self) -> int:
        """Counts the TCP connections that the machine has accepted. The two halves of a balanced one count once."""
        names, values = (line.split() for line in Path("/proc/net/snmp").read_text().splitlines() if line.startswith("Tcp:"))
        return int(values[names.index("PassiveOpens")]) // min(self._case.gateways, 2)

    def requests(self) -> int:
        """Counts the requests of the calls. Only the audit log has abandoned ones, and only the metrics those refused up front."""
        logged = re.findall(r'"event":"(?:acquire|release)".*"key":"call/', self._log.read_text())
        metrics = "".join(wait_for(address, "/metrics").decode() for address in self._metrics)
        refused = re.findall(r'limit="(?:requests|connections|connections_per_caller|waiters_per_caller)"} (\d+)', metrics)
        return len(logged) + sum(map(int, refused))
