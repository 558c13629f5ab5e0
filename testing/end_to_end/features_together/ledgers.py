"""The writers. Each appends the rows 0, 1, 2, ... to one kind of collection, exactly once.

So one oracle serves every way of reading every kind: the rows are consecutive, and include those that were acknowledged.
"""

import datetime
from collections.abc import Sequence
from typing import Any

from bson import Int64
from pymongo.client_session import ClientSession
from pymongo.database import Database

from feature import DATABASE, Feature
from harness import Document

ROWS: Document = {"n": {"$gte": 0}}
_SUMMARY: Document = {"_id": None, "first": {"$min": "$n"}, "last": {"$max": "$n"}, "count": {"$sum": 1}, "sum": {"$sum": "$n"}}


def now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


class Ledger(Feature):
    pause_seconds = 0.04
    options: Document = {}
    initial_rows = 1000
    # Whether the collection can have change streams, search indexes and updates, and is never replaced.
    is_ordinary = True
    acknowledged = attempted = 0
    # The session comes from the driver's pool. With a number that the driver has used, an insert would count as a retry.
    _txn_number = 1 << 40

    def prepare(self) -> None:
        self.collection = self.database.create_collection(self.name, **self.options)
        self._session = self.cluster.client.start_session()
        self.collection.insert_many(map(self.row, range(self.initial_rows)))
        self.acknowledged = self.attempted = self.initial_rows

    def row(self, number: int) -> Document:
        return {"_id": number, "n": number, "text": f"row w{number % 50}", "vector": [number, 1], "tags": [number % 3, -1]}

    def round(self) -> None:
        self.attempted += self.rng.choice([1, 1, 2, 12])
        self.append([self.row(number) for number in range(self.acknowledged, self.attempted)])
        self.acknowledged = self.attempted

    def append(self, rows: list[Document]) -> None:
        # The driver would retry only once.
        self._txn_number += 1
        command = {"insert": self.name, "documents": rows, "txnNumber": Int64(self._txn_number)}
        reply = self.retry(lambda: self.database.command(command, session=self._session))
        assert reply["n"] == len(rows) and "writeErrors" not in reply, reply

    def verify(self, database: Database[Document], at_least: int, source: Sequence[Document] = (), **options: Any) -> int:
        """Reads the rows, through the stages `source` if there are any, and returns the number after the last one."""
        found = list(database[self.name].aggregate([*source, {"$match": ROWS}, {"$group": _SUMMARY}], **options))
        context = f"{self.name}: {found} from {source} {options}; {at_least} rows were acknowledged"
        assert found, context
        expected = range(found[0]["first"] if "capped" in self.options else 0, found[0]["last"] + 1)
        assert (found[0]["count"], found[0]["sum"]) == (len(expected), sum(expected)), context
        assert at_least <= expected.stop <= self.attempted, context
        self.verify_own_rules(database, options.get("session"))
        return expected.stop

    def verify_own_rules(self, database: Database[Document], session: ClientSession | None) -> None:
        """The invariants of this kind of collection."""


class Plain(Ledger):
    initial_rows = 10_000


class Clustered(Ledger):
    options = {"clusteredIndex": {"key": {"_id": 1}, "unique": True}, "changeStreamPreAndPostImages": {"enabled": True}}


class Capped(Ledger):
    """Stays small, so it can take more bytes each second than a background job reads."""

    options = {"capped": True, "size": 3 << 20}
    initial_rows = 100

    def row(self, number: int) -> Document:
        return super().row(number) | {"padding": bytes(40_000)}

    def verify_own_rules(self, database: Database[Document], session: ClientSession | None) -> None:
        total = {"$group": {"_id": None, "bytes": {"$sum": {"$bsonSize": "$$ROOT"}}}}
        size = database[self.name].aggregate([total], session=session).next()["bytes"]
        # Updates can make the collection a little larger than its cap.
        assert 0.9 < size / self.options["size"] < 1.01, size


class TimeSeries(Ledger):
    options = {"timeseries": {"timeField": "at", "metaField": "series"}, "expireAfterSeconds": 3600}
    is_ordinary = False

    def row(self, number: int) -> Document:
        return {"n": number, "at": now(), "series": number % 4}


class Extensions(Ledger):
    options = {"cstore": {"autoIncrement": {"field": "serial"}, "timestamps": True, "required": ["n"]}}

    def verify_own_rules(self, database: Database[Document], session: ClientSession | None) -> None:
        groups = {"$group": {"_id": "$serial", "count": {"$sum": 1}, "created": {"$min": "$createdAt"}}}
        wrong = {"$match": {"$or": [{"count": {"$gt": 1}}, {"_id": None}, {"created": None}]}}
        assert not (found := list(database[self.name].aggregate([groups, wrong], session=session))), found


class Transactions(Ledger):
    """Each row is committed with a unit of money in another collection."""

    def prepare(self) -> None:
        super().prepare()
        self.database.accounts.insert_many({"_id": n, "balance": self.initial_rows // 10, "notes": "x" * 5000} for n in range(10))

    def append(self, rows: list[Document]) -> None:
        def commit(session: ClientSession) -> None:
            self.collection.insert_many(rows, session=session)
            for change in (len(rows) + 5, -5):
                self.database.accounts.update_one({"_id": self.rng.randrange(10)}, {"$inc": {"balance": change}}, session=session)

        self._session.with_transaction(commit)

    def verify_own_rules(self, database: Database[Document], session: ClientSession | None) -> None:
        total = {"$group": {"_id": None, "sum": {"$sum": {"$ifNull": ["$balance", -1]}}}}
        found = database[self.name].aggregate([{"$match": ROWS}, {"$unionWith": "accounts"}, total], session=session).next()
        assert found["sum"] == 0, f"a part of a transaction is visible: {found}"


class Renames(Ledger):
    """Replaces the collection with a longer copy."""

    pause_seconds = 0.7
    is_ordinary = False

    def append(self, rows: list[Document]) -> None:
        # An attempt whose outcome is unknown may still be running, so each has a name of its own.
        def replace() -> None:
            is_held = any(flag.startswith("--hold") for flag in self.cluster.flags)
            database, name = DATABASE if is_held else self.rng.choice([DATABASE, "staging"]), f"copy{self.rng.getrandbits(40)}"
            kept = {"$match": {"n": {"$lt": rows[0]["n"]}}}
            self.collection.aggregate([kept, {"$out": {"db": database, "coll": name}}])
            self.cluster.client[database][name].insert_many(rows)
            self.cluster.client.admin.command("renameCollection", f"{database}.{name}", to=self.collection.full_name, dropTarget=True)

        self.retry(replace)


OPTIONAL: list[type[Ledger]] = [Clustered, Capped, TimeSeries, Extensions, Transactions, Renames]
