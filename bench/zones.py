"""Simulates three zones with network disks, for redlockd, etcd and ZooKeeper alike."""

import itertools
import os
import signal
import subprocess
from pathlib import Path

from delay import Delay
from services import DURABLE, Services, named

ZONES = 3
ROUND_TRIP_SECONDS = 0.002
SYNC_MICROSECONDS = 3000
# With --daemonize, the server stays our child and gets our signals. With --seccomp-bpf, its other system calls are not slowed down,
# but only after a thread has made a traced one. So two calls are traced too, which each thread of Go and of Java makes when it starts.
SLOW_SYNCS = (
    "strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--output=/dev/null",
    "--trace=fdatasync,sigaltstack,set_robust_list", f"--inject=fdatasync:delay_exit={SYNC_MICROSECONDS}",
)


class Zones(Services):
    """The directory should be in memory, so that the servers do not wait for each other's syncs."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._network = self.enter_context(Delay(ROUND_TRIP_SECONDS))
        self._commands: dict[str, tuple[str | Path, ...]] = {}  # by address

    def start(self, address: str, *command: str | Path, user: int | None = None) -> None:
        has_disk = command[0] in ("redis-server", "etcd", "java")
        super().start(address, *(SLOW_SYNCS if has_disk else ()), *command, user=user)
        self._commands[address] = command

    def kill(self, address: str) -> None:
        os.kill(self.process_ids[address], signal.SIGKILL)

    def start_again(self, address: str) -> None:
        self.start(address, *self._commands[address])

    def gateways(self, program: Path) -> list[str]:
        """Starts a durable node and a gateway in each zone."""
        return self.gateways_on(self.durable_redis(ZONES), [program])

    def gateways_on(self, nodes: list[str], programs: list[Path], tls: tuple[list[str], Path] | None = None) -> list[str]:
        """Spreads new nodes over the zones, and starts a gateway in each zone. The gateways run the programs in turn.

        `tls` is the result of `certificate`.
        """
        settings, certificate = tls or ([], None)
        subprocess.run([programs[0], "init", *named(nodes), *DURABLE], check=True, stdout=subprocess.DEVNULL)
        routes = ([node if node in nodes[zone::ZONES] else self._network.before(node) for node in nodes] for zone in range(ZONES))
        placed = zip(routes, itertools.cycle(programs))
        return [self.gateway(program, *named(route), *DURABLE, *settings, certificate=certificate) for route, program in placed]

    def members(self) -> list[str]:
        """Starts a member of etcd in each zone."""
        return self.etcd_members(ZONES, self._network.before)

    def ensemble(self) -> list[str]:
        """Starts a server of ZooKeeper in each zone."""
        return self.zookeeper(ZONES, self._network.before)
