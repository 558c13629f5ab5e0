"""The features that read or change the ledgers of the others."""

import time
from collections import Counter
from random import Random

from pymongo import ReadPreference
from pymongo.database import Database
from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

from cluster import Cluster
from feature import DATABASE, Feature
from harness import Document, Server, wait_for
from ledgers import ROWS, Ledger

_SNAPSHOT_TOO_OLD = 239
# A snapshot is held until this many log entries have followed it.
_SNAPSHOT_ENTRIES = 12_000
_SNAPSHOT_SECONDS_MAX = 45


class LedgerUser(Feature):
    def __init__(self, cluster: Cluster, rng: Random, ledgers: list[Ledger]) -> None:
        super().__init__(cluster, rng)
        self.ledgers, self.ordinary = ledgers, [ledger for ledger in ledgers if ledger.is_ordinary]

    def acknowledged(self) -> dict[Ledger, int]:
        return {ledger: ledger.acknowledged for ledger in self.ledgers}


class Updates(LedgerUser):
    """Makes log entries and old versions as fast as it can."""

    pause_seconds = 0

    def prepare(self) -> None:
        self._field = f"visits.by{self.rng.getrandbits(24)}"
        self._attempted: Counter[tuple[Ledger, int]] = Counter()
        self._stored: Counter[tuple[Ledger, int]] = Counter()

    def round(self) -> None:
        ledger = self.rng.choice(self.ordinary)
        number = ledger.acknowledged - self.rng.randint(1, 50)
        if self.rng.random() < 0.01:
            ledger.collection.update_many({"_id": {"$gte": number}}, {"$inc": {"tags.0": 1}})
            return
        key, count = (ledger, number), {"count": f"${self._field}"}
        self._attempted[key] += 1
        row = ledger.collection.find_one_and_update({"_id": number}, {"$inc": {self._field: 1}}, count, return_document=True)
        assert row or "capped" in ledger.options, f"{ledger.name} lacks row {number}"
        if row:
            assert self._stored[key] < row["count"] <= self._attempted[key], f"{ledger.name}: a lost or repeated update of {row}"
            self._stored[key] = row["count"]


class SecondaryReads(LedgerUser):
    def prepare(self) -> None:
        self._seen: dict[tuple[Server, Ledger], int] = {}

    def round(self) -> None:
        member, ledger = self.rng.choice(self.cluster.members), self.rng.choice(self.ledgers)
        level = self.rng.choice(["local", "majority"])
        database = self.cluster.direct(member).get_database(DATABASE, read_concern=ReadConcern(level))
        # Local reads never go back, even after a restart.
        at_least = ledger.acknowledged if level == "majority" else self._seen.get((member, ledger), 0)
        self._seen[member, ledger] = ledger.verify(database, at_least)


class SnapshotSessions(LedgerUser):
    """A session begins on the leader, and then reads from random members."""

    def round(self) -> None:
        cluster, began, wanted = self.cluster, time.monotonic(), self.acknowledged()
        generations, last_index = cluster.generations(), cluster.applied_index() + _SNAPSHOT_ENTRIES
        anywhere = self.database.with_options(read_preference=ReadPreference.NEAREST)
        with cluster.client.start_session(snapshot=True) as session:
            def read(database: Database[Document]) -> list[object]:
                newest = [database[it.name].find_one(ROWS, {"padding": 0}, sort=[("n", -1)], session=session) for it in wanted]
                return [*newest, *(ledger.verify(database, at_least, session=session) for ledger, at_least in wanted.items())]

            try:
                first, is_last = read(self.database), False
                while not is_last and not self.stopping.wait(2):
                    is_last = cluster.applied_index() > last_index or time.monotonic() > began + _SNAPSHOT_SECONDS_MAX
                    assert (later := read(anywhere)) == first, f"the snapshot had {first}, and then {later}"
            except OperationFailure as error:
                # A restart or a snapshot transfer discards old versions.
                is_excused = cluster.had_fault_since(began) or cluster.generations() != generations
                if error.code != _SNAPSHOT_TOO_OLD or not is_excused:
                    raise


class Streams(LedgerUser):
    """Each round resumes on another member, and must deliver each acknowledged row once and in order."""

    def prepare(self) -> None:
        self._next = {ledger.name: ledger.acknowledged for ledger in self.ordinary}
        inserts = {"operationType": "insert", "ns.coll": {"$in": list(self._next)}, "fullDocument.n": {"$gte": 0}}
        self._stages: list[Document] = [{"$match": inserts}, {"$project": {"ns": 1, "fullDocument.n": 1}}]
        with self.database.watch(self._stages) as stream:
            self._token = stream.resume_token

    def round(self) -> None:
        wanted = self.acknowledged()
        database = self.cluster.direct(self.rng.choice(self.cluster.members))[DATABASE]
        with database.watch(self._stages, resume_after=self._token) as stream:
            while any(self._next[ledger.name] < wanted[ledger] for ledger in self.ordinary):
                event = stream.next()
                assert event["fullDocument"]["n"] == self._next[event["ns"]["coll"]], f"{event} instead of {self._next}"
                self._next[event["ns"]["coll"]] += 1
                self._token = event["_id"]


class Search(LedgerUser):
    def prepare(self) -> None:
        vector = {"type": "vector", "path": "vector", "numDimensions": 2, "similarity": "euclidean"}
        self._indexed = self.rng.sample(self.ordinary, min(2, len(self.ordinary)))
        for ledger in self._indexed:
            ledger.collection.create_search_index({"definition": {"mappings": {"dynamic": True}}})
            ledger.collection.create_search_index({"name": "vectors", "type": "vectorSearch", "definition": {"fields": [vector]}})

    def round(self) -> None:
        ledger, member = self.rng.choice(self._indexed), self.rng.choice(self.cluster.members)
        database = self.cluster.direct(member).get_database(DATABASE, read_concern=ReadConcern("majority"))
        if self.rng.random() < 0.1:
            analyzer = self.rng.choice(["lucene.standard", "lucene.whitespace"])
            ledger.collection.update_search_index("default", {"analyzer": analyzer, "mappings": {"dynamic": True}})
        last = ledger.verify(database, ledger.acknowledged, [{"$search": {"text": {"query": "row", "path": "text"}}}]) - 1
        nearest = {"index": "vectors", "path": "vector", "queryVector": [last, 1], "exact": True, "limit": 1}
        found = database[ledger.name].aggregate([{"$vectorSearch": nearest}]).next()["n"]
        assert found == last or (found > last and "capped" in ledger.options), f"{ledger.name}: {found} is nearest to {last}"
        wait_for("the search indexes", lambda: {it["status"] for it in database[ledger.name].list_search_indexes()} == {"READY"})


OPTIONAL: list[type[LedgerUser]] = [SecondaryReads, SnapshotSessions, Streams, Search]
