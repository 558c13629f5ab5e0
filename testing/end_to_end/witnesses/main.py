"""The scenarios; see run.sh. Each is a function of a cluster that has no members yet."""

import argparse
import hashlib
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pymongo
from harness import WAIT_SECONDS_MAX, Client, Document, wait_for
from members import CSTORE, Cluster, Member
from pymongo.errors import NotPrimaryError, OperationFailure, PyMongoError
from three_drivers import linearizable_load

OUT_OF_DISK_SPACE = 14031
DOCUMENT_BYTES = 64 << 10
DISK_MIB_MIN = 256
SMALL_DISK_MIB = 64
LARGEST_ENTRY_KIB = [1024] * 59 + [984]
# Far less than the scenarios write while a member is absent. A witness must keep that log regardless.
SHORT_LOG = ("--log-retained-mib=1", "--log-retained-entries=100", "--log-segment-kib=256")


def in_turn(cluster: Cluster) -> None:
    """The drivers keep their first connection string, although all its hosts are replaced."""
    members = [cluster.add(), cluster.add(), cluster.add("--witness")]
    choices = random.Random(cluster.seed)

    with linearizable_load(cluster.uri(), cluster.directory, cluster.seed) as load:
        def lose(member: Member, fault: Callable[[], None]) -> None:
            # Each data member fails as the leader, and at random as the follower too.
            if not member.is_witness:
                cluster.make_leader(member)
                follower = next(it for it in cluster.members if it is not member and not it.is_witness)
                if choices.random() < 0.5:
                    follower.kill()
                    load.progress()
                    cluster.restart(follower)
            load.progress()
            fault()
            load.progress()

        for member in choices.sample(members, 3):
            lose(member, member.kill)
            cluster.restart(member)
        for member in choices.sample(members, 3):
            former = cluster.id_of(member)
            lose(member, member.destroy)
            cluster.restart(member)
            assert cluster.id_of(member) != former, "an emptied member has forgotten its votes, so it needs a new id"
        for member in choices.sample(members, 3):
            lose(member, member.destroy)
            successor = cluster.add(*(["--witness"] if member.is_witness else []))
            cluster.remove(member)
            if not member.is_witness:
                # A driver that only polls must learn of the successor before it loses the last host that it knows.
                cluster.make_leader(successor)
                load.progress()
    cluster.assert_whole()


class Documents:
    """Inserts documents that cannot be compressed, and remembers the acknowledged ones."""

    def __init__(self, client: Client) -> None:
        self.collection, self.count = client.test.documents, 0

    @staticmethod
    def document(number: int) -> Document:
        return {"_id": number, "bytes": hashlib.shake_128(str(number).encode()).digest(DOCUMENT_BYTES)}

    def insert(self, mib: int) -> bool:
        for _ in range((mib << 20) // DOCUMENT_BYTES):
            self.collection.insert_one(self.document(self.count))
            self.count += 1
        return True

    def assert_stored(self) -> None:
        """A rejected insert must be absent, too."""
        stored = [it == self.document(number) for number, it in enumerate(self.collection.find().sort("_id"))]
        assert stored == [True] * self.count, f"{self.count} acknowledged, {len(stored)} stored, {stored.count(False)} differ"


def far_behind(cluster: Cluster) -> None:
    """Only the witness has the writes that the surviving data member missed."""
    leader, behind, witness = cluster.add(*SHORT_LOG), cluster.add(*SHORT_LOG), cluster.add("--witness", *SHORT_LOG)
    cluster.make_leader(leader)
    documents = Documents(cluster.client())
    documents.insert(2)
    behind.kill()
    documents.insert(20)
    # The witness must also keep its log across a restart.
    witness.kill()
    cluster.restart(witness)
    documents.insert(20)
    leader.destroy()
    cluster.restart(behind)
    documents.assert_stored()
    documents.insert(1)
    cluster.restart(leader)
    cluster.assert_whole()
    documents.assert_stored()


def waiting_witness(cluster: Cluster) -> None:
    """A witness that is behind the WAL waits for a lost data member, whose removal needs that witness."""
    *survivors, lost = [cluster.add(*SHORT_LOG, "--allow-forced-reconfig", "--memtable-kib=1024") for _ in range(3)]
    witness = cluster.add("--witness")
    documents = Documents(cluster.client())
    witness.kill()
    documents.insert(20)
    lost.destroy()
    cluster.members.remove(lost)
    # After a restart, no leader knows how much of the log the lost member had.
    for member in survivors:
        member.kill()
    for member in (*survivors, witness):
        member.spawn()
        member.wait_until("ok")
    with survivors[0].client() as client:
        def last_indexes() -> dict[str, int]:
            members = client.admin.command("cstoreStatus")["members"]
            return {"witness" if it.get("witness") else it["role"]: it["last_index"] for it in members if it["reachable"]}

        wait_for("a leader", lambda: {"leader", "witness"} <= set(last_indexes()), poll_seconds=0.2)
        with suppress(PyMongoError), pymongo.timeout(3):
            documents.insert(1)
            raise AssertionError("the witness does not wait")
        last = last_indexes()
        assert last["witness"] < documents.count < last["leader"], last
        assert re.search(r"leader \d", cluster.cstore("status")), "the manual's steps depend on this"
        config = client.admin.command("replSetGetConfig")["config"]
        config["members"] = [it for it in config["members"] if it["host"] in [member.address for member in survivors]]
        with suppress(NotPrimaryError):
            client.admin.command("replSetReconfig", config, force=True)
            raise AssertionError("force is accepted although a majority can be reached")
        witness.destroy()
        wait_for("the forced configuration", lambda: client.admin.command("replSetReconfig", config, force=True), ignore=NotPrimaryError)
    cluster.restart(witness)
    cluster.assert_whole()
    documents.assert_stored()
    documents.insert(1)


def resize(witness: Member, mib: int) -> None:
    subprocess.run(["mount", "-o", f"remount,size={mib}m", witness.data.parent], check=True)


def add_small_witness(cluster: Cluster, mib: int) -> Member:
    """Its disk shrinks below the minimum once it has joined, so that it fills quickly."""
    witness = cluster.add("--witness", volume=cluster.mount(DISK_MIB_MIN))
    assert f"has only {DISK_MIB_MIN} MiB" in witness.log()
    resize(witness, mib)

    # A report of the former size would let the leader overrun the reserve, as in `lost_reserve`.
    def has_new_report(member: Member) -> bool:
        with member.client() as client:
            reports = [it.get("witness_log") for it in client.admin.command("cstoreStatus")["members"]]
        return any(it and it["room_bytes"] < mib << 20 for it in reports)

    wait_for("a report of the new size", lambda: all(map(has_new_report, cluster.members[:-1])), poll_seconds=0.2)
    return witness


def full_witness(remedy: str, cluster: Cluster) -> None:
    leader, absent, witness = cluster.add(), cluster.add(), add_small_witness(cluster, SMALL_DISK_MIB)
    cluster.make_leader(leader)
    documents, absent_id = Documents(cluster.client()), cluster.id_of(absent)
    # With both data members present, the witness discards its log.
    documents.insert(SMALL_DISK_MIB * 3 // 2)
    absent.kill()
    try:
        documents.insert(SMALL_DISK_MIB)
    except OperationFailure as error:
        assert error.code == OUT_OF_DISK_SPACE, error
        for words in ("witness", f"member {absent_id}", "remove"):
            assert words in str(error), f"expected {words!r}: {error}"
    else:
        raise AssertionError("more writes were acknowledged than the witness can store")
    witness.assert_running()
    documents.assert_stored()

    match remedy:
        case "return":
            cluster.restart(absent)
        case "remove":
            cluster.remove(absent)
        case "replace":
            shutil.rmtree(absent.data)
            cluster.restart(absent)
        case "grow":
            resize(witness, 4 * SMALL_DISK_MIB)
        case "lose_leader":
            # No remedy, but the worst case: every acknowledged write must be on the full witness.
            leader.destroy()
            cluster.restart(absent)
            cluster.restart(leader)
    wait_for("writes to resume", lambda: documents.insert(1), poll_seconds=0.2, ignore=OperationFailure)
    documents.insert(8)
    documents.assert_stored()
    if remedy == "grow":
        cluster.restart(absent)
    cluster.assert_whole()


def burst(disk_mib: int, writers: int, document_bytes: int, cluster: Cluster) -> None:
    """The concurrent writes exceed the witness's reserve, and the absent member must still be removable."""
    leader, absent, _ = cluster.add(), cluster.add(), add_small_witness(cluster, disk_mib)
    cluster.make_leader(leader)
    collection = cluster.client().test.large
    absent.kill()

    def fill(_: int) -> list[object]:
        acknowledged = []
        try:
            while True:
                acknowledged.append(collection.insert_one({"bytes": os.urandom(document_bytes)}).inserted_id)
        except OperationFailure as error:
            assert error.code == OUT_OF_DISK_SPACE, error
        return acknowledged

    with ThreadPoolExecutor(writers) as pool:
        acknowledged = {it for ids in pool.map(fill, range(writers)) for it in ids}
    cluster.remove(absent)
    assert acknowledged and set(collection.distinct("_id")) == acknowledged
    documents = Documents(cluster.client())
    wait_for("writes to resume", lambda: documents.insert(1), poll_seconds=0.2, ignore=OperationFailure)
    cluster.assert_whole()


def commit_large(client: Client) -> None:
    """The transaction is one entry of nearly the largest size."""
    with client.start_session() as session, session.start_transaction():
        for kib in LARGEST_ENTRY_KIB:
            client.test.large.insert_one({"bytes": os.urandom(kib << 10)}, session=session)


def lost_reserve(remedy: str, cluster: Cluster) -> None:
    """A write in flight does not fit on the witness. It must wait, while later ones are rejected, and then commit."""
    leader, absent, witness = cluster.add(), cluster.add(), add_small_witness(cluster, SMALL_DISK_MIB * 3 // 4)
    cluster.make_leader(leader)
    client = cluster.client()
    client.test.create_collection("large")
    documents = Documents(client)
    absent.kill()
    with ThreadPoolExecutor() as pool:
        commit = pool.submit(commit_large, client)
        wait_for("a full witness", lambda: cluster.status()[witness.address].get("disk_full"), poll_seconds=0.2)
        try:
            documents.insert(1)
        except OperationFailure as error:
            assert error.code == OUT_OF_DISK_SPACE, error
        assert documents.count == 0 and not commit.done()
        if remedy == "grow":
            resize(witness, DISK_MIB_MIN)
        else:
            cluster.restart(absent)
        commit.result()
    assert client.test.large.count_documents({}) == len(LARGEST_ENTRY_KIB)
    if remedy == "return":
        # The entry exceeds the whole disk, so the witness cannot follow until that grows.
        resize(witness, DISK_MIB_MIN)
        absent.kill()
    wait_for("the witness to commit writes", lambda: documents.insert(1), poll_seconds=0.2, ignore=OperationFailure)
    documents.assert_stored()
    cluster.restart(absent)
    cluster.assert_whole()


def backlog(cluster: Cluster) -> None:
    """A full witness misses several times what its disk holds. It must catch up, and then serve the quorum again."""
    leader, absent, witness = cluster.add(), cluster.add(), add_small_witness(cluster, SMALL_DISK_MIB)
    cluster.make_leader(leader)
    documents = Documents(cluster.client())
    absent.kill()
    with suppress(OperationFailure):
        documents.insert(SMALL_DISK_MIB)
    assert cluster.status()[witness.address].get("disk_full")
    witness.send(signal.SIGSTOP)
    cluster.restart(absent)
    wait_for("writes to resume", lambda: documents.insert(1), poll_seconds=0.2, ignore=OperationFailure)
    documents.insert(3 * SMALL_DISK_MIB)
    witness.send(signal.SIGCONT)
    absent.kill()
    wait_for("the witness to commit writes", lambda: documents.insert(1), poll_seconds=0.2, ignore=OperationFailure)
    documents.assert_stored()
    cluster.restart(absent)
    cluster.assert_whole()


def largest_entries(cluster: Cluster) -> None:
    """The smallest disk must store the largest entries, and free their space again."""
    leader, follower, witness = cluster.add(), cluster.add(), cluster.add("--witness", volume=cluster.mount(DISK_MIB_MIN))
    cluster.make_leader(leader)
    client, choices = cluster.client(), random.Random(cluster.seed)
    client.test.create_collection("large")
    documents = Documents(client)

    def await_witness() -> None:
        committed = cluster.status()[leader.address]["commit_index"]
        wait_for("the witness to follow", lambda: cluster.status()[witness.address]["durable_index"] >= committed, poll_seconds=0.2)

    # The small writes vary how full the segments are when a large entry arrives.
    for _ in range(2):
        commit_large(client)
        commit_large(client)
        documents.insert(choices.randrange(1, 20))
        await_witness()
    # A witness that was absent receives them in immediate succession.
    witness.kill()
    for _ in range(5):
        commit_large(client)
    cluster.restart(witness)
    await_witness()
    follower.kill()
    wait_for("the witness to commit writes", lambda: documents.insert(1), poll_seconds=0.2, ignore=OperationFailure)
    cluster.restart(follower)
    cluster.assert_whole()
    documents.assert_stored()


def tiny_disk(cluster: Cluster) -> None:
    """Smaller segments do not lower the minimum, because they do not limit the size of an entry."""
    leader, volume = cluster.add(), cluster.mount(DISK_MIB_MIN - 1)
    for flags in ((), SHORT_LOG):
        witness = cluster.launch("--witness", *flags, volume=volume)
        assert witness.process.wait(WAIT_SECONDS_MAX) != 0
        assert "its disk is too small" in witness.log(), witness.log()
    assert set(cluster.status()) == {leader.address}


def assert_rejects_witness(cluster: Cluster) -> None:
    witness = cluster.launch("--witness")
    assert witness.process.wait(WAIT_SECONDS_MAX) != 0
    message = witness.log().strip().splitlines()[-1]
    print(f"  {message}")
    assert "witness" in message and "level 11" in message, message
    cluster.client().test.items.insert_one({})
    assert set(cluster.status()) == {it.address for it in cluster.members}


def too_old(program: str, flags: list[str], cluster: Cluster) -> None:
    """The cluster rejects a witness, and accepts one after its upgrade."""
    members = [cluster.add(*flags, program=program) for _ in range(2)]
    assert_rejects_witness(cluster)
    for member in members:
        member.stop()
        member.arguments = [CSTORE, *(it for it in member.arguments[1:] if it not in flags)]
        cluster.restart(member)
    with cluster.client() as client:
        wait_for("level 11", lambda: client.admin.command("cstoreStatus")["feature_level"] >= 11, poll_seconds=0.2)
    cluster.add("--witness")
    cluster.assert_whole()


SCENARIOS: dict[str, Callable[[Cluster], None]] = {
    "in_turn": in_turn,
    "far_behind": far_behind,
    "waiting_witness": waiting_witness,
    **{f"full_{it}": partial(full_witness, it) for it in ("return", "remove", "replace", "grow", "lose_leader")},
    "burst_of_large": partial(burst, 128, 8, 15_000_000),
    "burst_of_many": partial(burst, SMALL_DISK_MIB, 40, 1_000_000),
    **{f"lost_reserve_{it}": partial(lost_reserve, it) for it in ("return", "grow")},
    "backlog": backlog,
    "largest_entries": largest_entries,
    "tiny_disk": tiny_disk,
    "held_level": partial(too_old, CSTORE, ["--hold-feature-level=10"]),
    "previous_release": lambda cluster: too_old(os.environ["CSTORE_PREVIOUS"], [], cluster),
}


def passes(name: str, seed: int) -> bool:
    directory, started = Path(os.environ["DRIVER_FILES"], "scenarios", name), time.monotonic()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    try:
        with ExitStack() as stack:
            SCENARIOS[name](Cluster(directory, stack, seed))
    except Exception:
        print(f"{name}: FAILED with --seed {seed}\n{traceback.format_exc()}The logs are in {directory}")
        return False
    shutil.rmtree(directory)
    print(f"{name}: ok ({time.monotonic() - started:.0f} s)")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="chooses the order of the faults, and the requests")
    parser.add_argument("scenarios", nargs="*", default=list(SCENARIOS), help=", ".join(SCENARIOS))
    options = parser.parse_args()
    if unknown := set(options.scenarios) - set(SCENARIOS):
        parser.error(f"unknown scenarios: {', '.join(unknown)}")
    results = [passes(name, options.seed) for name in options.scenarios]
    print(f"{sum(results)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
