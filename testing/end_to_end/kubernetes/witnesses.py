"""Scenarios for two data members and a witness."""

from chart_values import METRICS, scrape
from cluster import NODES
from control_plane import Object
from lost_volumes import destroy, kill
from processes import rejected, wait_for
from pymongo import MongoClient, WriteConcern
from release import NAME, Release
from three_drivers import linearizable_load
from writer import writes

LAYOUT = ("replicaCount=2", "arbiter.enabled=true")
WITNESS = "arbiter-0"


def assert_layout(client: MongoClient[Object], *members: int | str) -> None:
    def layout() -> dict[str, tuple[int, bool]]:
        config = client.admin.command("replSetGetConfig")["config"]
        return {it["host"].split(".")[0]: (it["votes"], it["arbiterOnly"]) for it in config["members"]}

    expected = {f"{NAME}-{it}": (1, it == WITNESS) for it in members}
    with client:
        wait_for(f"the voters {expected}", lambda: layout() == expected)


def witness(release: Release) -> None:
    """Each member is killed, emptied, and replaced by a new pod with a new volume, while three drivers write."""
    # Debian's Java driver logs in with OP_QUERY, which current servers reject. The other scenarios have authentication.
    release.apply(*LAYOUT, "auth.enabled=false", options=("--wait",))

    def container(member: int | str) -> Object:
        return dict(release.api.objects(release.namespace, "pods")[f"{NAME}-{member}"]["status"]["containerStatuses"][0])

    with linearizable_load(release.uri, release.directory) as load:
        for member in (0, 1, WITNESS):
            for fault in (kill, destroy):
                restarts = container(member)["restartCount"]
                fault(release, member)
                load.progress()
                wait_for("the member to return", lambda: (it := container(member))["restartCount"] > restarts and it["ready"])
                assert_layout(release.client(), 0, 1, WITNESS)
            pod = f"{NAME}-{member}"
            release.kubectl("delete", f"pvc/datadir-{pod}", f"pod/{pod}")
            load.progress()
            release.wait_until_ready()
            assert_layout(release.client(), 0, 1, WITNESS)
    release.kubectl("exec", f"{NAME}-0", "--", "cstore", "check")


def witness_tls(release: Release) -> None:
    """Also a rollout, and disaster recovery after the loss of the witness and a data member."""
    release.apply(*LAYOUT, "tls.enabled=true", *METRICS)
    root, pods = release.root(tlsCAFile=release.ca_file()), release.members()
    assert any(it.startswith("cstore_is_witness") and it.endswith(" 1") for it in scrape(release, WITNESS, True)[1].splitlines())
    with writes(root):
        release.apply("arbiter.podAnnotations.a=b")
        assert release.roll().count("evicted") == 1
        release.apply("terminationGracePeriodSeconds=100")
        assert release.roll().count("evicted") == 3
    assert not pods.items() & release.members().items()

    with writes(root, is_outage=True) as writer:
        replicated = writer.progress()
        root.shop.get_collection("marks", write_concern=WriteConcern(w=2)).insert_one({})
        destroy(release, 0, WITNESS)
        release.wait_until_ready(0)
        writer.allow_loss_after(replicated)
        for block in (0, 1):
            release.follow("A majority of the volumes", block, edits={"db-cstore-2": "db-cstore-1", "{0,1}": "{0,arbiter-0}"})
    assert_layout(root, 0, 1, WITNESS)


def witness_layouts(release: Release) -> None:
    """The manual's installation, a drain, and the change to three data members and back."""
    release.follow("Two data members and a witness")
    release.wait_until_ready()
    nodes = {pod: release.object("pod", pod)["spec"]["nodeName"] for pod in release.members()}
    assert sorted(nodes.values()) == list(NODES)
    with writes(release.root()):
        try:
            release.follow("Drain a node", NODE=nodes[f"{NAME}-{WITNESS}"])
            # The witness has no other node, so it stays down.
            with rejected("disruption budget"):
                release.kubectl("drain", nodes[f"{NAME}-0"], "--delete-emptydir-data", "--timeout=8s")
        finally:
            release.kubectl("uncordon", *NODES)
        release.wait_until_ready()
        with rejected("disabling the arbiter can lose the quorum"):
            release.apply("replicaCount=3", "arbiter.enabled=false")
    # Each change passes through two voters, of which neither restarts until the third one votes.
    with writes(release.root()):
        release.follow("Add or remove the witness", 1, NAMESPACE=release.namespace)
        assert_layout(release.root(), 0, 1, 2)
        release.follow("Add or remove the witness", 0, NAMESPACE=release.namespace)
        assert_layout(release.root(), 0, 1, WITNESS)
