"""Mistakes that the chart refuses, and their healthy neighbours."""

from sandbox import eventually

# For tests that need the objects of a release, but no containers.
WITHOUT_PODS = "--set init=false,nodeSelector.none=x,valkey.nodeSelector.none=x"
CHANGE = "generation=2,reconfigure.enabled=true"


def nodes(hosts, credentials=""):
    return ",".join(f"{name}=redis://{credentials}{host}" for name, host in zip("abc", hosts, strict=True))


def test_a_move_to_other_servers_needs_the_old_ones(release):
    old, new = release.start_servers(), release.start_servers()
    release.install(f"--set 'valkey.enabled=false,settings.node_timeout=1s,nodes.addresses={{{nodes(old)}}}' --wait")
    lease = release.acquire("kept")
    release.upgrade("podDisruptionBudget.enabled=false")
    release.run("helm rollback redlockd 1")
    move = f"nodes.addresses={{{nodes(new)}}}"
    for mistake in "generation=1", "generation=2", CHANGE, f"{CHANGE},reconfigure.from.addresses={{{nodes(new)}}}":
        assert "the servers of a,b,c" in release.refusal(f"{move},{mistake}")
    replace_one = f"nodes.addresses={{{nodes([new[0], f'{old[1]}:6379', f'{old[2]}/0'])}}}"
    assert "the servers of a leave" in release.refusal(f"{replace_one},{CHANGE}")
    release.upgrade(replace_one, "--dry-run=server >/dev/null")

    release.upgrade(f"nodes.addresses={{{nodes('xyz')}}},{CHANGE},reconfigure.from.addresses={{{nodes(old)}}}")
    release.upgrade(move, "--wait")
    release.assert_kept(lease)
    release.run("helm uninstall redlockd")
    assert "init was not run" in release.install(f"--set 'valkey.enabled=false,generation=2,{move}'")
    assert release.logs().count("$ /usr/local/bin/redlockd init") == 1


def test_servers_in_secrets_are_compared_without_their_passwords(release):
    for name, hosts in ("old", "abc"), ("rotated", "abc"), ("moved", "xyz"):
        release.run(f"kubectl create secret generic {name} --from-literal nodes={nodes(hosts, f':hunter2@{name}@')}")
    release.install(f"{WITHOUT_PODS} --set valkey.enabled=false,nodes.existingSecret=old")
    refusal = release.refusal(f"{CHANGE},nodes.existingSecret=moved")
    assert "the servers of a,b,c leave" in refusal
    assert "hunter2" not in refusal
    release.upgrade("nodes.existingSecret=rotated")
    release.upgrade(f"{CHANGE},nodes.existingSecret=moved,reconfigure.from.existingSecret=from")


def test_gateways_with_different_nodes_never_run_together(release):
    release.install(WITHOUT_PODS)
    assert "from n1,n2,n3 to n1,n2,n3,n4,n5; raise generation above 1" in release.refusal("valkey.count=5")
    assert "stop them first" in release.refusal("valkey.count=5,generation=2")
    release.upgrade("replicaCount=0,autoscaling.enabled=false")
    release.upgrade("valkey.count=5,generation=2,replicaCount=2")
    others = f"valkey.enabled=false,nodes.addresses={{{nodes('abc')}}},generation=3"
    assert "stop them first" in release.refusal(others)
    release.upgrade(f"{others},reconfigure.enabled=true,reconfigure.from.valkeyCount=5")
    assert "old gateways still run" in release.refusal("reconfigure.from=null")


def test_the_servers_never_turn_the_gateways_away(release):
    release.install(f"{WITHOUT_PODS} --set valkey.auth.existingSecret=old,settings.lock_prefix=old:")
    both, switch = "valkey.auth.acceptedSecrets={old,new}", "valkey.auth.existingSecret=new"
    assert "stop them first" in release.refusal("valkey.tls.existingSecret=tls")
    assert "raise generation above 1" in release.refusal("valkey.count=5")
    assert 'lock_prefix to "old:"' in release.refusal(f"{CHANGE},settings.lock_prefix=new:")
    release.upgrade(f"{CHANGE},settings.lock_prefix=new:,reconfigure.from.settings.lock_prefix=old:", "--dry-run=server >/dev/null")
    assert "the running gateways, which use old" in release.refusal(switch)
    assert "the new gateways, which use new" in release.refusal(f"{both},{switch}")
    release.upgrade(both)
    assert "rollout status statefulset" in release.refusal(switch)
    release.run("kubectl delete pod --wait=false --selector app.kubernetes.io/component=valkey")
    eventually("the servers are new", lambda: release.workload("statefulsets/redlockd-valkey")["status"].get("updatedReplicas") == 3)
    release.upgrade(switch)
    eventually("the rollout has begun", lambda: release.workload()["status"]["replicas"] > 2)
    assert "rollout status deployment" in release.refusal("valkey.auth.acceptedSecrets=null")


def test_a_wrong_password_fails_the_first_attempt_to_install(release):
    servers = release.start_servers("--requirepass right")
    release.run(f"kubectl create secret generic nodes --from-literal nodes={nodes(servers, ':wrong@')}")
    refusal = release.install("--set valkey.enabled=false,nodes.existingSecret=nodes --wait", is_refused=True)
    assert "refuses the user or the password" in refusal
    assert len(release.pods("init")) == 1


def test_autoscaling_keeps_the_number_of_gateways(release):
    release.install(f"{WITHOUT_PODS} --set replicaCount=6")
    for replicas in 6, 7:
        for _ in range(2):
            release.upgrade("autoscaling.enabled=true")
            assert release.workload()["spec"]["replicas"] == replicas
        release.run("kubectl scale deployment/redlockd --replicas 7")
    release.run("helm rollback redlockd 4")
    assert release.workload()["spec"]["replicas"] == 7
