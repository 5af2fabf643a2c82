"""The commands that the image and the chart advise work as they are printed."""

import re

from containers import Container
from sandbox import eventually, exclusively
from user import VERSION, Shell


def create_token(shell, refusal):
    """Runs the command that a refusal advises. Returns the API token."""
    (command,) = re.findall(r"\((redlockd token new .*?) creates", refusal)
    return shell.run(f"{command} 2>/dev/null").strip()


def test_the_image_serves_with_the_advised_token():
    with Shell("advice") as shell:
        token = create_token(shell, shell.run(f"docker run redlockd:{VERSION}", is_refused=True))
        tokens = "--volume $PWD:/mine:ro --env REDLOCKD_TOKENS_FILE=/mine/tokens.toml"
        shell.run(f"docker run --detach --name advised --user $(id -u):0 {tokens} redlockd:{VERSION}")
        server = f"http://{Container.named('advised').address}:8080"
        shell.run(f"REDLOCKD_TOKEN={token} redlockd lock demo --server {server} --wait 1m -- true")


def test_three_gateways_with_tls_serve_after_the_advice_and_the_notes_of_the_chart(release):
    values = "--set auth.insecureNoAuth=false,init=false,replicaCount=3"
    release.variables["TOKEN"] = create_token(release, release.install(values, is_refused=True))
    release.run(f"""kubectl create secret generic tokens --from-file tokens.toml
        openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out ca.crt -subj /CN=test \\
            -addext subjectAltName=DNS:redlockd.{release.namespace}.svc
        kubectl create secret tls certificate --cert ca.crt --key tls.key""")
    values += ",auth.existingSecret=tokens,tls.existingSecret=certificate"
    ((passwords, create_secret),) = re.findall(r"For a new release.* set (\S+):\n(.*)", release.install(values, is_refused=True))
    release.run(create_secret)
    notes = release.install(f"{values},{passwords}")
    forward, acquire, doctor, init = re.findall(r"(?m)^  (.*)", notes)

    release.run(f"until {init}; do sleep 2; done")
    release.wait_for_rollout()
    # Exit code 1 stands for warnings.
    eventually("all nodes vote", lambda: release.run(f"{doctor} || [ $? = 1 ]").count(": up") == 3)
    with exclusively("port-8080"):
        assert "fencing_token" in release.run(f"{forward}\ntrap 'kill $!' EXIT\n{acquire}")
