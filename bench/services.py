"""Starts the systems that bench/run measures. All of them listen and talk only on loopback."""

import contextlib
import http.client
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from servers import ANY_KERNEL, Servers, free_addresses

NOBODY = 65534
# The settings for nodes that sync every write, as in docs/how-to/production.md.
DURABLE = ("--trust-persistence", "--node-timeout=1s")
# With the heap of ZooKeeper's start script.
ZOOKEEPER = ("java", "-Xmx1000m", "-cp", "/usr/share/java/zookeeper.jar", "org.apache.zookeeper.server.quorum.QuorumPeerMain")
KEYS = {"rsa2048": ["rsa:2048"], "rsa3072": ["rsa:3072"], "rsa4096": ["rsa:4096"], "p256": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]}


def wait_for(address: str, path: str, text: str = "", certificate: Path | None = None) -> bytes:
    """Returns the first response to a GET that has status 200 and contains the text."""
    for _ in range(600):
        connection = http.client.HTTPConnection(address, timeout=10)
        if certificate:
            context = ssl.create_default_context(cafile=certificate)
            connection = http.client.HTTPSConnection(address, timeout=10, context=context)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", path)
            response = connection.getresponse()
            body = response.read()
            if response.status == 200 and text.encode() in body:
                return body
        time.sleep(0.1)
    sys.exit(f"{address}{path} is not ready after a minute")


def port(address: str) -> int:
    return int(address.split(":")[1])


def named(nodes: list[str]) -> list[str]:
    """Returns options that name the nodes, so that each gateway may reach them at other addresses."""
    return [f"--node=n{number}=redis://{node}" for number, node in enumerate(nodes, 1)]


def initialise(program: Path, nodes: list[str], *settings: str) -> list[str]:
    """Lets new nodes vote. Returns the options for their gateways."""
    options = [*(f"--node=redis://{node}" for node in nodes), *settings]
    subprocess.run([program, "init", *options], check=True, stdout=subprocess.DEVNULL)
    return options


def leader_first(members: list[str]) -> list[str]:
    """Waits until all members of etcd are healthy. Returns the leader, and then the followers."""
    for member in members:
        wait_for(member, "/health", "true")
    (leader,) = (member for member in members if b"\netcd_server_is_leader 1" in wait_for(member, "/metrics"))
    return [leader, *(member for member in members if member != leader)]


def zookeeper_leader_first(servers: list[str]) -> list[str]:
    """Waits until all servers of ZooKeeper serve. Returns the leader, and then the followers."""

    def status(server: str) -> bytes:
        with socket.create_connection(("127.0.0.1", port(server)), timeout=10) as connection:
            connection.sendall(b"srvr")
            return connection.makefile("rb").read()

    for _ in range(600):
        leaders, followers = ([server for server in servers if mode in status(server)] for mode in (b"Mode: leader", b"Mode: follower"))
        if (len(leaders), len(followers)) == (1, len(servers) - 1):
            return leaders + followers
        time.sleep(0.1)
    sys.exit("ZooKeeper is not ready after a minute")


class Services(Servers):
    """Each method starts a system, waits until it grants locks, and returns its addresses."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.directory = directory

    def redis(self, count: int) -> list[str]:
        nodes = free_addresses(count)
        for node in nodes:
            self.start(node, "redis-server", "--bind", "127.0.0.1", "--port", str(port(node)), "--save", "", *ANY_KERNEL)
        return nodes

    def durable_redis(self, count: int) -> list[str]:
        """Starts servers that sync every write."""
        nodes = free_addresses(count)
        for node in nodes:
            self.start(node, "redis-server", "--bind", "127.0.0.1", "--port", str(port(node)), "--save", "", *ANY_KERNEL,
                       "--appendonly", "yes", "--appendfsync", "always", "--dir", tempfile.mkdtemp(dir=self.directory))
        return nodes

    def balancer(self, gateways: list[str]) -> str:
        """Spreads connections over the gateways, as a Kubernetes Service does."""
        (address,) = free_addresses(1)
        lines = ["listen gateways", "mode tcp", f"bind {address}", "balance roundrobin"]
        lines += [f"timeout {side} 10m" for side in ("connect", "client", "server")]
        lines += [f"server gateway{port(gateway)} {gateway}" for gateway in gateways]
        (self.directory / "haproxy.cfg").write_text("\n".join(lines) + "\n")
        self.start(address, "/usr/sbin/haproxy", "-f", "haproxy.cfg")
        return address

    def nodes(self, program: Path, count: int = 5) -> list[str]:
        """Starts initialised nodes that keep their data in memory. Returns the options that name them."""
        return initialise(program, self.redis(count))

    def durable_nodes(self, program: Path) -> list[str]:
        """Starts three initialised nodes that sync every write. Returns the options for their gateways."""
        return initialise(program, self.durable_redis(3), *DURABLE)

    def durable(self, program: Path, *settings: str, certificate: Path | None = None) -> tuple[str, list[str]]:
        """Starts three nodes that sync every write. Returns the addresses of their gateway and of the nodes."""
        nodes = self.durable_redis(3)
        return self.gateway(program, *initialise(program, nodes, *DURABLE), *settings, certificate=certificate), nodes

    def gateway(self, *command: str | Path, certificate: Path | None = None) -> str:
        (address,) = free_addresses(1)
        self.start(address, *command, "--listen", address, "--drain-delay", "0s")
        wait_for(address, "/readyz", certificate=certificate)
        return address

    def embedded(self, program: Path, *settings: str) -> str:
        return self.gateway(program, "--data-dir", Path(tempfile.mkdtemp(dir=self.directory)) / "data", *settings)

    def certificate(self, kind: str) -> tuple[list[str], Path]:
        """Returns the options for a gateway with TLS and a key of one of the KEYS, and the file of its certificate."""
        certificate, key = self.directory / "cert.pem", self.directory / "key.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", *KEYS[kind], "-nodes", "-subj", "/CN=speed",
                        "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE",
                        "-keyout", key, "-out", certificate], check=True, capture_output=True)
        return [f"--tls-cert-file={certificate}", f"--tls-key-file={key}"], certificate

    def credentials(self, program: Path) -> tuple[list[str], Path, Path]:
        """Returns the options for a gateway with TLS and a token, and the files of its certificate and of the token."""
        options, certificate = self.certificate("p256")
        tokens, token = self.directory / "tokens.toml", self.directory / "token"
        token.write_bytes(subprocess.check_output([program, "token", "new", "--name", "speed", "--allow", "*:", "--file", tokens]))
        return [*options, f"--tokens-file={tokens}"], certificate, token

    def etcd(self, count: int) -> str:
        """Returns the address of the leader, which saves each request a hop."""
        return self.etcd_members(count)[0]

    def etcd_members(self, count: int, route: Callable[[str], str] = str) -> list[str]:
        """`route` returns the address at which the other members reach a member."""
        addresses = free_addresses(2 * count)
        clients, peers = addresses[:count], addresses[count:]
        urls = {peer: f"http://{route(peer)}" for peer in peers}
        cluster = ",".join(f"{peer}={url}" for peer, url in urls.items())
        for client, peer in zip(clients, peers):
            self.start(client, "etcd", "--name", peer, "--initial-cluster", cluster,
                       "--listen-client-urls", f"http://{client}", "--advertise-client-urls", f"http://{client}",
                       "--listen-peer-urls", f"http://{peer}", "--initial-advertise-peer-urls", urls[peer])
        return leader_first(clients)

    def zookeeper(self, count: int, route: Callable[[str], str] = str) -> list[str]:
        """Returns the leader first. `route` returns the address at which the other servers reach a server."""
        addresses = free_addresses(3 * count)
        clients, peers, elections = (addresses[first::3] for first in range(3))
        routes = {peer: route(peer) for peer in peers}
        for own, client in enumerate(clients):
            data = Path(tempfile.mkdtemp(dir=self.directory))
            # The timeouts are those of its sample configuration. It syncs each write by default.
            lines = ["tickTime=2000", "initLimit=10", "syncLimit=5", "maxClientCnxns=0", "admin.enableServer=false"]
            lines += [f"dataDir={data}", "clientPortAddress=127.0.0.1", f"clientPort={port(client)}"]
            for number, (peer, election) in enumerate(zip(peers, elections)):
                lines.append(f"server.{number}={peer if number == own else routes[peer]}:{port(election)}")
            (data / "zoo.cfg").write_text("\n".join(lines) + "\n")
            (data / "myid").write_text(str(own))
            self.start(client, *ZOOKEEPER, data / "zoo.cfg")
        return zookeeper_leader_first(clients)

    def postgres(self) -> str:
        # Postgres refuses to run as root, and another user may not reach our directory. Advisory
        # locks write nothing, so the kind of disk does not matter.
        data = self.enter_context(tempfile.TemporaryDirectory())
        user = NOBODY if os.getuid() == 0 else None
        if user:
            shutil.chown(data, user, user)
        initdb = ["initdb", "-D", data, "-A", "trust", "-U", "speed", "--no-sync", "--locale=C"]
        subprocess.run(initdb, check=True, stdout=subprocess.DEVNULL, cwd=data, user=user, group=user)
        (address,) = free_addresses(1)
        place = ["-h", "127.0.0.1", "-p", str(port(address))]
        self.start(address, "env", "-C", data, "postgres", "-D", data, "-k", "", *place, user=user)
        for _ in range(300):
            if subprocess.run(["pg_isready", "-q", "-U", "speed", "-d", "postgres", *place], check=False).returncode == 0:
                return address
            time.sleep(0.1)
        sys.exit("Postgres is not ready after 30 seconds")
