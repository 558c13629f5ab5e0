"""An upgrade from the previous release, a full disk and interrupted restores, all while a driver inserts."""

import hashlib
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import bson
from faults import fails, leave_free, memory_disk
from harness import WAIT_SECONDS_MAX, Client, wait_for
from manual import covers
from members import CSTORE, Cluster, eventually
from pymongo.client_session import ClientSession
from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

_DISK_MIB = 700
# Just above the reserve: a drop is admitted, but a second copy of a collection does not fit.
_NEARLY_FULL_MIB = 137
_OUT_OF_DISK_SPACE = 14031
_COLLECTIONS = ["a", "b", "c"]
_WRITERS = 3


class _Load:
    def __init__(self, client: Client) -> None:
        self._collection = client.live.writes
        self._acknowledged: list[bson.ObjectId] = []
        self._stopping = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Checks at the end that no acknowledged insert is lost."""
        with ThreadPoolExecutor(_WRITERS) as pool:
            writers = [pool.submit(self._insert) for _ in range(_WRITERS)]
            try:
                yield
            finally:
                self._stopping.set()
        for writer in writers:
            writer.result()
        lost = set(self._acknowledged) - {document["_id"] for document in self._collection.find()}
        assert not lost, f"{len(lost)} of {len(self._acknowledged)} acknowledged inserts are lost"

    def wait_for_progress(self) -> None:
        goal = len(self._acknowledged) + 300
        wait_for("acknowledged inserts", lambda: len(self._acknowledged) >= goal)

    def _insert(self) -> None:
        while not self._stopping.wait(0.01):
            with suppress(PyMongoError):
                self._acknowledged.append(self._collection.insert_one({}).inserted_id)


class _Dump:
    """An archive of collections that have changed since, and a user who has only the role `restore`."""

    def __init__(self, cluster: Cluster) -> None:
        self.database = cluster.client().stock
        for name in _COLLECTIONS:
            self.database[name].insert_many({"_id": number, "version": 0, "data": os.urandom(500)} for number in range(20_000))
            self.database[name].create_index("version")
        cluster.client().admin.command("createUser", "loader", pwd=cluster.password, roles=["restore"])
        for tool in ("mongodump", "mongorestore"):
            Path("bin", tool).symlink_to(CSTORE)
        source = cluster.uri(f"admin:{cluster.password}@") + "&authSource=admin"
        self._target = cluster.uri(f"loader:{cluster.password}@")
        self.archive = subprocess.check_output(["bin/mongodump", "--uri", source, "--db=stock", "--archive", "--quiet"])
        self._dumped = self._contents()

    @contextmanager
    def restore(self, exit_code: int, sent_bytes: int) -> Iterator[subprocess.Popen[bytes]]:
        """Pipes the start of the archive to `mongorestore --drop`. Each collection must end up whole: old or, on success, new."""
        arguments = ["bin/mongorestore", "--uri", self._target, "--drop", "--archive", "--quiet"]
        before = self._contents()
        assert all(before[name] != self._dumped[name] for name in _COLLECTIONS)
        with open("restore.log", "wb") as log, subprocess.Popen(arguments, bufsize=0, stdin=subprocess.PIPE, stderr=log) as tool:
            try:
                assert tool.stdin
                with suppress(BrokenPipeError):
                    tool.stdin.write(self.archive[:sent_bytes])
                yield tool
                tool.stdin.close()
                assert tool.wait(WAIT_SECONDS_MAX) == exit_code, tool.returncode
            finally:
                tool.kill()
        for name, content in self._contents().items():
            assert content == self._dumped[name] or (exit_code != 0 and content == before[name]), f"{name} is not whole"

    def change_collections(self) -> None:
        for name in _COLLECTIONS:
            self.database[name].update_one({"_id": 0}, {"$inc": {"version": 1}})

    def wait_for_staged_documents(self, ignored: list[str]) -> None:
        def staged() -> int:
            names = self.database.list_collection_names()
            return sum(self.database[name].estimated_document_count() for name in names if name not in ignored)

        eventually("documents in a staging collection", lambda: staged() > 100)

    def _contents(self) -> dict[str, bytes]:
        def digest(name: str) -> bytes:
            documents = [*self.database[name].find().sort("_id"), {"indexes": sorted(self.database[name].index_information())}]
            return hashlib.sha256(b"".join(map(bson.encode, documents))).digest()

        return {name: digest(name) for name in _COLLECTIONS}


def _restore_on_full_disks(cluster: Cluster, dump: _Dump, disks: list[Path]) -> None:
    client = cluster.client()

    def fill(mib: int, session: ClientSession | None = None) -> None:
        for _ in range(mib // 4):
            client.filler.data.insert_many([{"data": os.urandom(1 << 16)} for _ in range(64)], session=session)

    def is_full() -> bool:
        try:
            fill(_DISK_MIB)
        except OperationFailure as error:
            return str(_OUT_OF_DISK_SPACE) in str(error)
        raise AssertionError("the disks took more than their size")

    dump.change_collections()
    fill(60)
    with fails(_OUT_OF_DISK_SPACE), client.start_session() as session:
        session.with_transaction(lambda _: fill(200, session))
    wait_for("full disks", is_full, ignore=ConnectionFailure)
    # A full member frees its WAL and history, which would make room for the restore.
    for member in cluster.members:
        cluster.client(member).admin.command("fsync")
    wait_for("full disks", is_full, ignore=ConnectionFailure)
    for disk in disks:
        leave_free(disk, min(_NEARLY_FULL_MIB, shutil.disk_usage(disk).free >> 20))
    with dump.restore(1, len(dump.archive)):
        pass
    eventually("the drop", lambda: client.filler.command("dropDatabase"))
    eventually("free space", lambda: all(shutil.disk_usage(disk).free > 300 << 20 for disk in disks))


def _interrupt_restores(cluster: Cluster, dump: _Dump) -> None:
    half = len(dump.archive) // 2
    for fault, exit_code in [("cut input", 1), ("kill", -signal.SIGKILL), ("failover", 0)]:
        dump.change_collections()
        existing = dump.database.list_collection_names()
        with dump.restore(exit_code, half) as tool:
            dump.wait_for_staged_documents(existing)
            if fault == "kill":
                tool.kill()
            elif fault == "failover":
                cluster.by_role()[0].crash_and_restart("ok")
                assert tool.stdin
                tool.stdin.write(dump.archive[half:])
    dump.change_collections()
    with dump.restore(0, len(dump.archive)):
        pass
    assert sorted(dump.database.list_collection_names()) == _COLLECTIONS


@covers()
def upgrade_full_disk_and_restores(cluster: Cluster) -> None:
    with ExitStack() as mounts:
        disks = [Path(f"disk{number}") for number in range(3)]
        for member, disk in zip(cluster.members, disks):
            mounts.enter_context(memory_disk(disk, _DISK_MIB))
            member.settings |= {"data_dir": str(disk / "db"), "memory_mib": 2048, "backup_to": None, "backup_key_file": None}
        cluster.replace_with_previous_release()
        dump, load = _Dump(cluster), _Load(cluster.client())
        with load.running():
            for member in cluster.members:
                load.wait_for_progress()
                assert member.stop() == 0
                member.start()
                member.wait_until_ready()
            load.wait_for_progress()
            _restore_on_full_disks(cluster, dump, disks)
            load.wait_for_progress()
            _interrupt_restores(cluster, dump)
            load.wait_for_progress()
        cluster.wait_until_whole()
        cluster.sh('cstore check --uri "$ADMIN"', "identical on 3 members")
