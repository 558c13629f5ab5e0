"""Generated writes that reach as many paths of apply as a client can.

A wrong replay must remain visible in the final state. So most statements have a document or a field to themselves, and each
retryable write has a session of its own, which stores its result or error.
"""

import itertools
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

from bson import DatetimeMS, Regex

import schema
from generators import data, expressions, filters, updates
from generators.data import chance, one_of, optional
from member import Client, has_failed, new_session, wait_for
from schema import DELTAS, LAYOUTS, SEARCH, TRANSACTIONS, Collection
from values import Document

_SORTS: list[Document] = [{"n": 1}, {"n": -1, "_id": 1}, {"g": 1, "s": -1}, {"_id": -1}, {"l": 1}, {"d.x": -1}]
# Expressions that the generator omits because their results depend on the time, a seed or the platform.
_SPECIAL: list[Any] = [
    *("$$NOW", "$$given", {"$rand": {}}, {"$toHashedIndexKey": "$s"}, {"$atan2": ["$n", 0.3]}, {"$log": ["$n", 3]}),
    *({name: "$n"} for name in ("$sin", "$exp", "$ln", "$tanh", "$atan")),
    {"$regexFind": {"input": "$s", "regex": r"(?<=a)\w|(.)\1"}},
    {"$dateFromString": {"dateString": "2024-03-31 02:30", "timezone": "Europe/Berlin"}},
]


class Workload:
    def __init__(self, client: Client, level: int, seed: int) -> None:
        self.client, self.level, self.rng = client, level, Random(seed)
        self.collections = [collection for collection in schema.ALL if collection.level <= level]
        self._general = [collection for collection in self.collections if collection in schema.GENERAL]
        self._numbers = itertools.count(10)

    def create(self, documents: int) -> None:
        for collection in self.collections:
            self.client.run({"create": collection.name, **collection.options})
            if collection.indexes:
                self.client.run({"createIndexes": collection.name, "indexes": collection.indexes})
            if collection.search_indexes:
                self.client.run({"createSearchIndexes": collection.name, "indexes": collection.search_indexes})
                self.client.attempt(self._insert(collection, 60) | {"ordered": False})
            self.client.attempt(self._insert(collection, documents) | {"ordered": False})
        self.client.run({"create": "view", "viewOn": "indexed", "pipeline": [{"$match": {"g": 1}}, {"$sort": {"_id": 1}}]})

    def write(self, count: int) -> None:
        """Runs about `count` write commands."""
        steps = {self._case: 12, self._general_write: 50, self._special_write: 7}
        if self.level >= TRANSACTIONS:
            steps[self._transaction] = 9
        end = Client.outcomes.total() + count
        while Client.outcomes.total() < end:
            self.rng.choices(list(steps), list(steps.values()))[0]()

    def write_column_blocks(self) -> None:
        """Flushes series that are long enough to be stored as columns. Later writes change and delete some of their rows."""
        for series in range(4):
            fields = {"m": {"site": "ab"[series % 2], "id": series}}
            rows = [
                {"_id": next(self._numbers), "at": DatetimeMS(schema.FUTURE_MS + row * 500), "v": row % 5, "w": row / 4} | fields
                for row in range(100)
            ]
            self.client.run({"insert": "series", "documents": rows})
        self.client.run({"compact": "series", "force": True})

    def wait_for_expiry(self) -> None:
        past = {"$lt": DatetimeMS(schema.FUTURE_MS)}
        expired = [{"find": "expiring", "filter": {"expires": past}}, {"find": "series", "filter": {"at": past}}]
        wait_for("the TTL monitor", lambda: not any(map(self.client.read, expired)))

    def _retryable(self, command: Document) -> None:
        command = command | new_session()
        for _ in range(2 if chance(self.rng, 0.05) else 1):
            self.client.attempt(command)

    def _insert(self, collection: Collection, count: int) -> Document:
        rng = self.rng
        identifiers = [rng.randint(0, 200) if chance(rng, 0.1) else next(self._numbers) for _ in range(count)]
        rng.shuffle(identifiers)
        return {"insert": collection.name, "documents": [collection.document(rng, identifier) for identifier in identifiers]}

    def _case(self) -> None:
        """Stores the results of some expressions in a new document, and then updates it."""
        rng, identifier = self.rng, 1_000_000 + next(self._numbers)
        self.client.run({"insert": "cases", "documents": [data.document(rng, identifier)]})
        computed = [rng.choice(_SPECIAL) if chance(rng, 0.12) else expressions.expression(rng) for _ in range(4)]
        statements: list[Document] = [{"q": {}, "u": [{"$set": {f"r{place}": value}}]} for place, value in enumerate(computed)]
        for _ in range(2):
            statement = updates.statement(rng)
            if isinstance(statement["u"], dict) and all(name.startswith("$") for name in statement["u"]):
                statements.append(statement)
        for statement in statements:
            variables = {"let": {"given": data.value(rng)}} if "$$given" in str(statement) else {}
            self._retryable({"update": "cases", "updates": [statement | {"q": statement["q"] | {"_id": identifier}}], **variables})

    def _update(self, collection: Collection) -> Document:
        rng = self.rng
        if chance(rng, 0.2):
            fields = collection.document(rng, next(self._numbers))
            key = {"_id": fields.pop("_id")} if chance(rng, 0.3) else self._filter()
            return {"q": key, "u": rng.choice([fields, {"$set": fields}]), "upsert": chance(rng, 0.5)}
        if chance(rng, 0.07):
            now = rng.choice([True, {"$type": "timestamp"}])
            return {"q": self._filter(), "u": {"$currentDate": {"now": now}, "$inc": {"dated": 1}}}
        statement = updates.statement(rng)
        collation = optional(rng, 0.07, collation={"locale": "en", "strength": 1, "numericOrdering": True})
        return statement | {"q": statement["q"] or self._filter()} | collation

    def _filter(self) -> Document:
        rng = self.rng
        return one_of(
            rng,
            lambda: filters.query(rng),
            lambda: filters.broad_query(rng),
            lambda: {"_id": {"$mod": [7, rng.randint(0, 6)]}},
            lambda: {"g": rng.randint(0, 2)},
        )

    def _find_and_modify(self, collection: Collection) -> Document:
        rng, statement = self.rng, self._update(collection)
        command = {"findAndModify": collection.name, "query": statement.pop("q"), **optional(rng, 0.8, sort=rng.choice(_SORTS))}
        if chance(rng, 0.2):
            return command | {"remove": True}
        return command | {"update": statement.pop("u"), "new": chance(rng, 0.5), **statement}

    def _single_write(self, collection: Collection) -> Document:
        """A write that can be retried."""
        rng = self.rng
        flags = optional(rng, 0.3, ordered=False) | optional(rng, 0.05, bypassDocumentValidation=True)
        kind = rng.choices(["insert", "update", "findAndModify", "delete"], [20, 47, 25, 8])[0]
        if kind == "insert":
            return self._insert(collection, rng.choice([1, 1, 3])) | flags
        if kind == "update":
            return {"update": collection.name, "updates": [self._update(collection) for _ in range(rng.choice([1, 1, 3]))], **flags}
        if kind == "delete":
            return {"delete": collection.name, "deletes": [{"q": self._filter(), "limit": 1}]}
        return self._find_and_modify(collection)

    def _multi_write(self, collection: Collection) -> Document:
        rng = self.rng
        few = {"_id": {"$mod": [5, rng.randint(0, 4)]}}
        if chance(rng, 0.15):
            return {"delete": collection.name, "deletes": [{"q": {"$and": [few, filters.query(rng)]}, "limit": 0}]}
        statement = updates.statement(rng)
        return {"update": collection.name, "updates": [statement | {"q": few | statement["q"], "multi": True}]}

    def _general_write(self) -> None:
        collection = self.rng.choice(self._general)
        if chance(self.rng, 0.12):
            self.client.attempt(self._multi_write(collection))
        else:
            self._retryable(self._single_write(collection))

    def _special_write(self) -> None:
        rng = self.rng
        if self.level < LAYOUTS or chance(rng, 0.3):
            self._retryable(self._insert(schema.EXPIRING, 2))
        elif chance(rng, 0.75):
            self._retryable(self._insert(schema.SERIES, 3))
        elif chance(rng, 0.5):
            rename = {"q": {"m.id": rng.randint(0, 3), "m.site": "a"}, "u": {"$set": {"m.room": data.small(rng)}}, "multi": True}
            self.client.run({"update": "series", "updates": [rename]})
        else:
            delete = {"q": {"v": data.small(rng), "m.site": "b"}, "limit": rng.randint(0, 1)}
            self.client.run({"delete": "series", "deletes": [delete]})

    def _transaction(self) -> None:
        rng, session = self.rng, new_session() | {"autocommit": False}
        writable = [collection for collection in self._general if "capped" not in collection.options]
        collections = rng.sample(writable, 2)
        if chance(rng, 0.04):
            collections[0] = Collection(f"created_{next(self._numbers)}")
        for place in range(rng.randint(1, 5)):
            collection = rng.choice(collections)
            command = self._multi_write(collection) if chance(rng, 0.15) else self._single_write(collection)
            if has_failed(self.client.attempt(command | session | ({} if place else {"startTransaction": True}))):
                return
        end = "abortTransaction" if chance(rng, 0.1) else "commitTransaction"
        for _ in range(2 if chance(rng, 0.1) else 1):
            self.client.attempt({end: 1, "$db": "admin", **session})

    def contend(self, count: int) -> None:
        """Clients compete for the documents of a queue, so that apply meets candidates that have changed since planning."""
        self.client.run({"createIndexes": "queue", "indexes": [{"key": {"state": 1, "priority": -1}, "name": "next"}]})

        def work(seed: int) -> None:
            rng, client = Random(seed), Client(self.client.port, self.client.database)
            for _ in range(count // 8):
                job: Document = {"_id": next(self._numbers), "state": "new", "priority": rng.randint(0, 9)}
                client.run({"insert": "queue", "documents": [job]})
                claim = {"findAndModify": "queue", "query": {"state": "new"}, "sort": {"priority": -1}}
                commands: list[Document] = [
                    claim | {"update": {"$set": {"state": "taken"}, "$push": {"by": seed}}} | new_session(),
                    claim | {"remove": True} | new_session(),
                    {"update": "queue", "updates": [{"q": {"state": "new"}, "u": {"$inc": {"priority": 1}}, "multi": True}]},
                    {"update": "queue", "updates": [{"q": {"key": job["_id"] // 8}, "u": {"$inc": {"n": 1}}, "upsert": True}]},
                ]
                client.run(rng.choices(commands, [6, 2, 1, 1])[0])

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(work, range(4)))

    def exceed_one_entry(self) -> None:
        """Operations that take several entries because of their number of documents or bytes."""
        client = self.client
        client.run({"insert": "many", "documents": [{"_id": n, "g": n // 1100} for n in range(1200)]})
        client.run({"createIndexes": "many", "indexes": [{"key": {"g": 1}, "name": "g"}]})
        client.fails({"createIndexes": "many", "indexes": [{"key": {"g": -1}, "name": "unique", "unique": True}]})
        client.run({"update": "many", "updates": [{"q": {}, "u": {"$inc": {"g": 1}}, "multi": True}]})
        client.run({"delete": "many", "deletes": [{"q": {"_id": {"$not": {"$mod": [20, 0]}}}, "limit": 0}]})
        for identifier in range(9):
            client.run({"insert": "large", "documents": [{"_id": identifier, "s": "x" * (2 << 20)}]})
        for update in [{"$inc": {"n": 1}}, [{"$set": {"s": {"$strLenBytes": "$s"}}}]]:
            client.run({"update": "large", "updates": [{"q": {}, "u": update, "multi": True}]})
        # Results that outgrow the session's record.
        duplicates = [{"_id": 0} for _ in range(400)]
        client.fails({"insert": "large", "documents": duplicates, "ordered": False, **new_session()})

    def change_catalog(self) -> None:
        """Every kind of DDL, on copies with names of their own."""
        client, suffix = self.client, next(self._numbers)
        copy, renamed, merged = (f"{name}_{suffix}" for name in ("copy", "renamed", "merged"))

        def aggregate(source: str, *stages: Document) -> Document:
            return {"aggregate": source, "pipeline": list(stages), "cursor": {}}

        def build(*specifications: Document) -> Document:
            return {"createIndexes": copy, "indexes": [index | {"name": "_".join(index["key"])} for index in specifications]}

        def rename(source: str, target: str, **options: Any) -> Document:
            names = {"renameCollection": f"{client.database}.{source}", "to": f"{client.database}.{target}"}
            return names | {"$db": "admin", **options}

        client.run({"insert": copy, "documents": [{"_id": n, "g": n % 3, "k": n, "a": [n], "l": [n, 1]} for n in range(12, 0, -1)]})
        client.run(build({"key": {"l": 1}}, {"key": {"g": -1, "k": 1}, "unique": True}, {"key": {"$**": 1}}))
        client.fails(build({"key": {"g": 1}, "unique": True}))
        client.fails(build({"key": {"a": 1, "l": 1}}))
        client.fails(build({"key": {"a": "hashed"}}))
        client.run(build({"key": {"k": 1}}))
        client.run({"dropIndexes": copy, "index": "$**"})
        client.run({"collMod": copy, "index": {"name": "l", "hidden": True}})
        action = self.rng.choice(["warn", "error"])
        client.run({"collMod": copy, "validator": {"s": {"$not": Regex("^b")}}, "validationAction": action})
        client.attempt({"insert": copy, "documents": [{"_id": 0, "s": "b"}]})
        if self.level >= LAYOUTS:
            for change in ("prepareUnique", "unique"):
                client.run({"collMod": copy, "index": {"name": "k", change: True}})
                client.fails({"insert": copy, "documents": [{"_id": 20, "k": 1}]})
            client.run({"cloneCollectionAsCapped": copy, "toCollection": f"capped_{suffix}", "size": 400})
            client.run({"collMod": "capped_count", "cappedMax": self.rng.randint(5, 20)})
        if self.level >= SEARCH:
            dynamic = {"mappings": {"dynamic": True}}
            client.run({"createSearchIndexes": copy, "indexes": [{"name": name, "definition": dynamic} for name in ("kept", "dropped")]})
            client.run({"updateSearchIndex": copy, "name": "kept", "definition": dynamic | {"analyzer": "lucene.english"}})
            client.run({"dropSearchIndex": copy, "name": "dropped"})
        client.fails(aggregate("cases", {"$project": {"k": {"$literal": 1}}}, {"$limit": 3}, {"$out": copy}))
        client.run(aggregate(copy, {"$match": {"g": {"$gt": 0}}}, {"$sort": {"k": 1}}, {"$out": copy}))
        client.run(aggregate(copy, {"$group": {"_id": "$g", "n": {"$sum": "$k"}}}, {"$out": merged}))
        for matched in ["merge", "replace", "keepExisting", [{"$set": {"n": {"$add": ["$n", "$$new.k"]}}}]]:
            some = {"$match": {"_id": {"$lt": self.rng.randint(3, 9)}}}
            client.run(aggregate(copy, some, {"$merge": {"into": merged, "whenMatched": matched}}))
        if self.level >= LAYOUTS:
            client.run({"convertToCapped": merged, "size": 300})
        client.run({"insert": renamed, "documents": [{"_id": 1}]})
        client.fails(rename(copy, renamed))
        client.run(rename(copy, renamed, dropTarget=True))
        client.run({"insert": copy, "documents": [{"_id": 1, "a": 1}]})
        client.run({"drop": copy})
        client.run({"collMod": "view", "viewOn": renamed, "pipeline": [{"$sort": {"_id": 1}}]})
        client.run({"insert": "things", "documents": [{"_id": 1}], "$db": "dropped"})
        if self.level >= DELTAS:
            client.run({"insert": "moved", "documents": [{"_id": 1}], "$db": "dropped"})
            client.run({"renameCollection": "dropped.moved", "to": f"{client.database}.moved_{suffix}", "$db": "admin"})
            client.run({"delete": "pages", "deletes": [{"q": {"g": 1}, "limit": 1}]})
            per_series = {"key": {"m.site": 1, "at": 1}, "name": "per_series", "perSeries": True}
            client.run({"createIndexes": "series", "indexes": [per_series]})
        client.run({"dropDatabase": 1, "$db": "dropped"})
