"""The workloads. Each is a step that the scenario repeats, with a new collection and a size in bytes."""

import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from random import Random

from cluster import CSTORE, Cluster
from harness import Document
from plan import KIB, MIB
from pymongo import DeleteOne, IndexModel, InsertOne, ReplaceOne, UpdateOne
from pymongo.collection import Collection

SEARCH_LEVEL = 9


@dataclass
class Step:
    cluster: Cluster
    random: Random
    number: int
    collection: Collection[Document]
    size: int
    # Cursors, connections and processes that stay open until the workload ends.
    held: ExitStack
    # A collection's name, a filter, and the number of acknowledged documents that match it.
    acknowledged: list[tuple[str, Document, int]] = field(default_factory=list)

    def documents(self) -> list[Document]:
        return documents(self.random, self.size)

    def acknowledge(self, count: int, matching: Document | None = None) -> None:
        self.acknowledged.append((self.collection.name, matching or {}, count))

    def insert(self, batch: list[Document]) -> int:
        self.collection.insert_many(batch)
        self.acknowledge(len(batch))
        return len(batch)

    def create(self, **options: object) -> None:
        self.collection.database.command({"create": self.collection.name, **options})


@dataclass(frozen=True)
class Workload:
    step: Callable[[Step], None]
    # One operation is to exhaust the disk: each step is larger than the last, whose collection is dropped.
    grows: bool = False
    flags: Callable[[Cluster], list[str]] = lambda _: ["--memory=2048"]
    extra_disk_mib: int = 0
    steps_max: int = 1000
    level_min: int = 0


def documents(random: Random, size: int) -> list[Document]:
    """Incompressible documents of about `size` bytes in all, with a date an hour ago."""
    each = min(size // 4, random.choice([16, 64, 400]) * KIB)
    at = datetime.now(UTC) - timedelta(hours=1)
    return [{"_id": number, "at": at, "body": random.randbytes(each)} for number in range(size // each)]


def inserts(step: Step) -> None:
    step.insert(step.documents())


def updates(step: Step) -> None:
    body = step.random.randbytes(min(step.size, 256 * KIB))
    count = step.insert([{"_id": number} for number in range(step.size // len(body))])
    step.collection.update_many({}, {"$set": {"body": body, "updated": True}})
    step.acknowledge(count, {"updated": True})


def bulks(step: Step) -> None:
    batch = step.documents()
    writes: list[InsertOne[Document] | ReplaceOne[Document] | UpdateOne | DeleteOne] = []
    for document in batch:
        key = {"_id": document["_id"]}
        writes += [InsertOne(key), DeleteOne(key), ReplaceOne(key, document, upsert=True), UpdateOne(key, {"$inc": {"n": 1}})]
    step.collection.bulk_write(writes)
    step.acknowledge(len(batch), {"n": 1})


def transactions(step: Step) -> None:
    step.create()
    batch = step.documents()
    with step.collection.database.client.start_session() as session, session.start_transaction():
        step.collection.insert_many(batch, session=session)
    step.acknowledge(len(batch))


def index_builds(step: Step) -> None:
    """Every entry repeats a title, so the indexes are far larger than their documents."""
    indexes = step.random.choice([1, 3, 10])
    tags = list(range(30 // indexes))
    step.insert([{"title": step.random.randbytes(1500), "tags": tags} for _ in range(1 + step.size // 15_000)])
    models = [IndexModel([("tags", 1), ("title", 1), (f"field{number}", 1)]) for number in range(indexes)]
    step.collection.create_indexes(models)


def copies(step: Step, size: int) -> tuple[int, list[Document]]:
    """A pipeline that generates `size` bytes, and the number of its results."""
    body = step.random.randbytes(min(size, 256 * KIB))
    count = size // len(body)
    return count, [{"$documents": [{"_id": number} for number in range(count)]}, {"$set": {"body": body}}]


def out(step: Step) -> None:
    # A failed $out must leave the old contents.
    step.insert([{"_id": 0}])
    count, pipeline = copies(step, step.size)
    step.collection.database.aggregate([*pipeline, {"$out": step.collection.name}])
    step.acknowledge(count)


def merge(step: Step) -> None:
    count, pipeline = copies(step, step.size)
    step.collection.database.aggregate([*pipeline, {"$merge": step.collection.name}])
    step.acknowledge(count)


def renames(step: Step) -> None:
    staging, batch = step.collection["staging"], step.documents()
    step.insert([{"_id": 0}])
    staging.insert_many(batch)
    staging.rename(step.collection.name, dropTarget=True)
    step.acknowledge(len(batch))


def spilling_cursors(step: Step) -> None:
    _, pipeline = copies(step, 16 * MIB + step.size)
    step.held.enter_context(step.collection.database.aggregate([*pipeline, {"$sort": {"_id": -1}}], batchSize=1))


def idle_cursors(step: Step) -> None:
    """Each cursor keeps documents that have been deleted."""
    step.collection.insert_many(step.documents())
    next(step.held.enter_context(step.collection.find(batch_size=2)))
    step.collection.delete_many({})


def search_indexes(step: Step) -> None:
    batch = step.documents()
    for document in batch:
        document["text"] = step.random.randbytes(KIB + len(document["body"]) // 32).hex(" ", 8)
    step.insert(batch)
    step.collection.create_search_index({"definition": {"mappings": {"dynamic": True}}})
    query = {"$search": {"text": {"query": batch[0]["text"][:16], "path": "text"}}}
    assert [it["_id"] for it in step.collection.aggregate([query])] == [0], "a search must find its document"


def ttl(step: Step) -> None:
    expires = step.random.random() < 0.3
    step.collection.create_index("at", expireAfterSeconds=1 if expires else 86_400)
    (step.collection.insert_many if expires else step.insert)(step.documents())


def capped(step: Step) -> None:
    batch = step.documents()
    step.create(capped=True, size=step.size * 3 // 4)
    step.collection.insert_many(batch)
    step.acknowledge(1, {"_id": batch[-1]["_id"]})


def time_series(step: Step) -> None:
    step.create(timeseries={"timeField": "at", "metaField": "sensor"})
    step.insert([it | {"sensor": it["_id"] % 5} for it in step.documents()])


def change_history(step: Step) -> None:
    step.create(changeStreamPreAndPostImages={"enabled": True})
    step.held.enter_context(step.collection.watch(full_document_before_change="whenAvailable"))
    count = step.insert(step.documents())
    step.collection.update_many({}, {"$unset": {"body": ""}})
    step.acknowledge(count, {"body": None})


def backups(step: Step) -> None:
    """Besides the scheduled backups, clients start some that they never read to the end."""
    inserts(step)
    if step.number in (2, 8, 32, 128):
        command = [CSTORE, "backup", "--uri", step.cluster.uri(), "--out", "-"]
        process = step.held.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL))
        step.held.callback(process.kill)


def backup_flags(cluster: Cluster) -> list[str]:
    """The repository fills up before the members do, which then hold the WAL that they cannot ship."""
    return [f"--backup-to={cluster.mount('repository', 8)}", "--backup-wal-interval=1s"]


def joins(step: Step) -> None:
    if step.number == 8:
        step.cluster.add_member(step.cluster.members[-1].disk_bytes // MIB, "--learner")
    inserts(step)


def connections(step: Step) -> None:
    """Each step has a client of its own, which stays connected."""
    client = step.held.enter_context(step.cluster.client(serverSelectionTimeoutMS=2000))
    step.collection = client[step.collection.database.name][step.collection.name]
    inserts(step)


WORKLOADS = {
    it.step.__name__: it
    for it in [
        Workload(transactions, grows=True, extra_disk_mib=150),
        Workload(index_builds, grows=True),
        Workload(updates, grows=True),
        Workload(out, grows=True),
        Workload(merge, grows=True),
        Workload(search_indexes, level_min=SEARCH_LEVEL),
        # Spill files leave 512 MiB free.
        Workload(spilling_cursors, flags=lambda _: ["--memory=128"], extra_disk_mib=600, steps_max=40),
        Workload(backups, flags=backup_flags),
        Workload(joins, flags=lambda _: ["--log-retained-mib=1"]),
        Workload(connections, steps_max=20),
        *map(Workload, [inserts, bulks, renames, idle_cursors, ttl, capped, time_series, change_history]),
    ]
}
