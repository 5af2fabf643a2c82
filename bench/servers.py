"""Starts servers on free loopback ports, which end with the block that started them."""

import contextlib
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

# On arm64, Redis exits if its test for a kernel bug fails, as it does in an emulator and in some image builds. The bug concerns only
# saving, which is off.
ANY_KERNEL = ("--ignore-warnings", "ARM64-COW-BUG")
BLOCK = 100


class Servers(contextlib.ExitStack):
    """Servers that write to a directory."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self._log = directory / "servers.log"
        self.process_ids: dict[str, int] = {}  # by address

    def start(self, address: str, *command: str | Path, user: int | None = None) -> None:
        """Starts the server that will listen on the address, and waits until it does."""
        with self._log.open("a", encoding="utf-8") as log:
            server = subprocess.Popen(command, cwd=self._directory, stdout=log, stderr=log, user=user, group=user)
        self.process_ids[address] = server.pid
        self.callback(server.wait)
        self.callback(server.terminate)
        host, port = address.split(":")
        for _ in range(300):
            with contextlib.suppress(ConnectionRefusedError):
                return socket.create_connection((host, int(port))).close()
            time.sleep(0.1)
        output = self._log.read_text(encoding="utf-8")
        sys.exit(f"no server listens on {address} after 30 seconds:\n{output[-2000:]}")

    def start_redlockd(self, program: Path, count: int, *settings: str) -> tuple[str, list[str]]:
        """Starts Redis servers and a gateway for them. Returns the addresses of the gateway and of the servers."""
        gateway, *nodes = free_addresses(count + 1)
        for node in nodes:
            self.start(node, "redis-server", "--bind", "127.0.0.1", "--port", node.split(":")[1], "--save", "", *ANY_KERNEL)
        options = [f"--node=redis://{node}" for node in nodes]
        subprocess.run([program, "init", *options], check=True, stdout=subprocess.DEVNULL)
        self.start(gateway, program, "--listen", gateway, "--drain-delay", "0s", *options, *settings)
        return gateway, nodes


def unused_ports() -> Iterator[int]:
    """Yields ports that the kernel does not assign to outgoing connections, each once.

    Like the tests, it claims a block of ports by binding the first one for UDP, so that programs can run side by side.
    """
    lowest, highest = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii").split())
    # If the kernel may assign nearly any port, those are the last resort.
    blocks = sorted(range(10_500, 65_500, BLOCK), key=lambda first: lowest - BLOCK < first <= highest)
    with contextlib.ExitStack() as claims:
        for first in blocks:
            try:
                claims.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", first))
            except OSError:
                continue
            for port in range(first, first + BLOCK):
                with contextlib.suppress(OSError):
                    socket.create_server(("127.0.0.1", port)).close()
                    yield port


PORTS = unused_ports()


def free_addresses(count: int) -> list[str]:
    """Loopback addresses on which no program listens, and which stay free until a server does."""
    return [f"127.0.0.1:{next(PORTS)}" for _ in range(count)]
