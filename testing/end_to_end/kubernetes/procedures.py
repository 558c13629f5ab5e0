"""Scenarios for the manual's routine procedures."""

import re

from cluster import FILES, NODES
from processes import fails, rejected, wait_for
from pymongo.errors import OperationFailure
from release import CHART, NAME, Release
from writer import writes


def assert_voters(release: Release, count: int) -> None:
    with release.root() as root:
        members = root.admin.command("replSetGetConfig")["config"]["members"]
    assert [member["votes"] for member in members] == [1] * count, members


def install_and_drain(release: Release) -> None:
    password = release.follow("Install").splitlines()[-1]
    release.wait_until_ready()
    client = release.client(username="app", password=password, authSource="shop")
    nodes = {pod: release.object("pod", pod)["spec"]["nodeName"] for pod in release.members()}
    assert sorted(nodes.values()) == list(NODES)
    with writes(client):
        leader = client.admin.command("hello")["primary"].split(".")[0]
        try:
            release.follow("Drain a node", NODE=nodes.pop(leader))
            # The member has no other node, so it stays down.
            with rejected("disruption budget"):
                release.kubectl("drain", nodes.popitem()[1], "--delete-emptydir-data", "--timeout=8s")
        finally:
            release.kubectl("uncordon", *NODES)
        release.wait_until_ready()


def upgrade(release: Release) -> None:
    """From the previous release's chart, values and program."""
    release.apply("image.registry=registry.example", "image.tag=previous", chart=FILES / "previous-chart.tgz")
    secrets, pods = release.secrets(), release.members()
    version = re.findall(r"appVersion: (.*)", (CHART / "Chart.yaml").read_text())[0]
    with writes(release.root()):
        release.follow("Upgrade or change a setting", VERSION=version)
    assert release.secrets() == secrets
    assert all(release.object("pod", pod)["spec"]["containers"][0]["image"].endswith(version) for pod in pods)


def bad_setting(release: Release) -> None:
    release.apply()
    with writes(release.root()):
        for value in ("extraFlags={--slow-ms=soon}", "image.tag=missing"):
            release.wait_until_ready()
            pods = release.members()
            release.apply(value)
            with rejected("does not start"):
                release.roll()
            release.follow("Roll back")
            assert len(pods.items() & release.members().items()) == 2

    # With every pod failing, the disruption budget is exceeded before the rollout begins.
    with writes(release.root(), is_outage=True):
        release.apply("extraFlags={--slow-ms=soon}")
        release.kubectl("delete", "pods", *pods)
        wait_for("the new pods", lambda: release.kubectl("get", "pods", "-o=jsonpath={..phase}").count("Running") == 3)
        release.follow("Roll back")


def scaling(release: Release) -> None:
    release.apply("podAntiAffinityPreset=soft")
    with writes(release.root()):
        release.follow("Scale", 0)
        assert_voters(release, 5)
        with rejected("lose the quorum"):
            release.apply("replicaCount=3")
        release.assert_stops("Scale", 1, "no member has the address", NAMESPACE="wrong")
        release.follow("Scale", 1, NAMESPACE=release.namespace)
        assert_voters(release, 3)
        release.apply("replicaCount=4")
        release.wait_until_ready(4)
        assert_voters(release, 4)


def password(release: Release) -> None:
    release.apply("auth.rootPassword=old", "auth.usernames={app}", "auth.databases={shop}", "auth.passwords={a}")
    release.assert_stops("Change a password", 0, "No such file")
    assert release.secrets()[NAME]["mongodb-root-password"] == "old"
    new = 'n3w, "$pass" ' * 6 + "word"
    (release.directory / "password").write_text(f"{new}\n")
    with writes(release.client(username="app", password="a", authSource="shop")):
        release.follow("Change a password")
        release.apply("podAnnotations.a=b")
        release.follow("Upgrade or change a setting", VERSION="")
    assert release.secrets()[NAME]["mongodb-root-password"] == new and release.root().shop.writes.find_one()
    assert fails(release.client(username="root", password="old").shop.writes.find_one, OperationFailure)


def manifests(release: Release) -> None:
    (release.directory / "password").write_text("secret\n")
    release.follow("Without Helm")
    release.uri = f"mongodb://cstore-0.cstore.{release.namespace}.svc.cluster.local/?replicaSet=cstore"
    with writes(release.client(username="admin", password="secret")):
        release.kubectl("set", "env", "statefulset/cstore", "A=a")
        assert release.run("sh", "deploy/kubernetes/roll.sh").count("evicted") == 3
