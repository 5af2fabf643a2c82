"""Plays the network of containers: addresses, DNS and forwarded ports."""

import socket
from collections.abc import Callable
from contextlib import suppress

from sandbox import STATE, exclusively, in_background

Address = tuple[str, int]


def new_address() -> str:
    with exclusively("addresses"), open(STATE / "addresses", "ab") as counter:
        high, low = divmod(counter.tell(), 250)
        counter.write(b".")
    return f"10.96.{100 + high}.{1 + low}"


def write_hosts(network: str, addresses: dict[str, str]) -> None:
    """Replaces /etc/hosts of the containers in a network."""
    draft = STATE / "dns" / f".{network}"
    draft.write_text("".join(f"{address} {name}\n" for name, address in addresses.items()))
    draft.rename(draft.with_name(network))


def forward(address: Address, choose_target: Callable[[], Address | None]) -> None:
    """Forwards each connection, or closes it if there is no target. Never returns."""
    listener = socket.create_server(address)
    while True:
        in_background(relay, listener.accept()[0], choose_target())


def relay(client: socket.socket, target: Address | None) -> None:
    with client, suppress(OSError):
        if target:
            with socket.create_connection(target) as server:
                in_background(copy, client, server)
                copy(server, client)


def copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
