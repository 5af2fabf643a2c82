"""The commands of the chart's README. Each half runs twice, and must leave nothing that is in its own way."""

import json
import re

import api
from hosts import EXAMPLE_SERVERS
from sandbox import ROOT, STATE, exclusively
from user import CHANGE_NODES, OPERATE, Shell, blocks

TRIALS = ["Try it", "Argo CD and `kubectl apply`"]
UPGRADES = ["Secure it", "Monitor it", "Upgrade it"]
(RAISE_MAX_TTL,) = blocks("Change the nodes or their settings", CHANGE_NODES)


def test_every_block_is_run():
    sections = [*TRIALS, "Install it", "Take a lock from a pod", "Use cert-manager", "Use your own servers", *UPGRADES, "Uninstall it"]
    assert sum(len(blocks(section)) for section in sections) == (ROOT / "helm/README.md").read_text().count("```sh")
    assert (ROOT / CHANGE_NODES).read_text().count("```sh") == 1
    assert (ROOT / OPERATE).read_text().count("```sh") == 9


def test_the_trials_grant_extend_and_release_a_lock(release):
    (_, take_a_lock, _), (apply, remove) = map(blocks, TRIALS)
    # The first trial runs on the small host, and deletes this namespace.
    small = {"scheduler.alpha.kubernetes.io/node-selector": "size=small"}
    assert api.call("namespaces", {"metadata": {"name": "redlockd-trial", "annotations": small}})
    for _ in range(2):
        with exclusively("port-8080"):
            for commands in f"{ROOT}/tests/external/deploy/try-it", f"{apply}\n{take_a_lock}\n{remove}":
                assert re.search(r'"released": ?true', release.run(commands))


def start_example_servers(shell):
    tls = f"--port 0 --tls-port 6379 --tls-auth-clients no --tls-cert-file {STATE}/tls.crt --tls-key-file {STATE}/tls.key"
    users = "--user default off --user redlockd on '>PASSWORD' '~*' '&*' +@all"
    for address in EXAMPLE_SERVERS.values():
        shell.start(f"exec redis-server --bind {address} --protected-mode no --save '' {tls} {users}")


def test_a_lease_survives_the_life_of_an_installation(release):
    install = "\n".join([blocks("Install it")[0], *blocks("Use your own servers")])
    uninstall = "\n".join(blocks("Uninstall it"))
    # Other tests keep the processor busy.
    install += " --set settings.node_timeout=1s"
    release.run(f"cp {STATE}/tls.* . && cp tls.crt ca.crt")

    def curl(options, scheme):
        route = f"--connect-to ::{release.address()}:80 --cert tls.crt --key tls.key {scheme}://locks.example.com"
        retries = "--retry 60 --retry-delay 1 --retry-all-errors"
        lease = "-d ttl=5m -d lease_id=0123456789abcdef0123456789"
        return json.loads(release.run(f"curl -fs {retries} {lease} {options} {route}/locks/orders/1"))

    for is_first in True, False:
        with Shell("servers") as servers:
            start_example_servers(servers)
            token = release.run(install).splitlines()[0]
            granted = curl(f"--oauth2-bearer {token}", "http")
            for section in UPGRADES:
                release.run(*blocks(section))
            release.run(RAISE_MAX_TTL)
            release.wait_for_rollout()
            extended = curl(f"--oauth2-bearer {token} -X PUT", "https")
            assert extended["fencing_token"] == granted["fencing_token"]
            release.run(uninstall)
            if is_first:
                # The user forgets to empty the servers.
                assert "the nodes have generation 2" in release.run(install, is_refused=True)
                release.run(uninstall)
    assert release.run("kubectl get service,deployment,job,secret --output name") == ""
