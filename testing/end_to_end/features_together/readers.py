"""The features that read or change the ledgers of the others."""

import time
from random import Random

from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

from cluster import Cluster
from feature import DATABASE, Feature
from harness import Document, Server, wait_for
from ledgers import Ledger

_SNAPSHOT_TOO_OLD = 239


class LedgerUser(Feature):
    def __init__(self, cluster: Cluster, rng: Random, ledgers: list[Ledger]) -> None:
        super().__init__(cluster, rng)
        self.ledgers, self.ordinary = ledgers, [ledger for ledger in ledgers if ledger.is_ordinary]

    def acknowledged(self) -> dict[Ledger, int]:
        return {ledger: ledger.acknowledged for ledger in self.ledgers}


class Updates(LedgerUser):
    """Makes log entries and old versions as fast as it can."""

    pause_seconds = 0

    def round(self) -> None:
        ledger = self.rng.choice(self.ordinary)
        number = ledger.acknowledged - self.rng.randint(1, 50)
        if self.rng.random() < 0.01:
            ledger.collection.update_many({"_id": {"$gte": number}}, {"$inc": {"tags.0": 1}})
        else:
            matched = ledger.collection.update_one({"_id": number}, {"$inc": {"visits": 1}}).matched_count
            assert matched or "capped" in ledger.options, f"{ledger.name} lacks row {number}"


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
    def round(self) -> None:
        client, began = self.cluster.direct(self.rng.choice(self.cluster.members)), time.monotonic()
        with client.start_session(snapshot=True) as session:
            def read() -> list[int]:
                return [ledger.verify(client[DATABASE], 0, session=session) for ledger in self.ledgers]

            try:
                first = read()
                while time.monotonic() < began + 25 and not self.stopping.wait(2):
                    assert (later := read()) == first, f"the snapshot had {first} rows, and then {later}"
            except OperationFailure as error:
                # A restart or a snapshot transfer discards old versions.
                if error.code != _SNAPSHOT_TOO_OLD or not self.cluster.had_fault_since(began):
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
