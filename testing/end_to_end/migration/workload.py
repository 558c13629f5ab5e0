"""The source's initial data, and threads that keep changing its documents and its catalog."""

import datetime
import random
import threading
from collections import Counter
from collections.abc import Callable
from typing import Any

import bson
from bson import Binary, Code, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from pymongo import DeleteOne, InsertOne, ReplaceOne, UpdateOne
from pymongo.client_session import ClientSession
from pymongo.errors import PyMongoError

from harness import Client, Document
from processes import PASSWORD

ACCOUNTS = 50
BALANCE = 100
_DOCUMENT_BYTES_MAX = 16 << 20
_IDS: list[Any] = [
    None, True, 7, 7.5, Int64(1 << 40), Decimal128("1.10"), float("nan"), "", "$text", b"bytes", Binary(b"x" * 16, 4), ObjectId(),
    datetime.datetime(2020, 1, 1), Timestamp(5, 5), MinKey(), MaxKey(), {"b": 1, "a": 2}, {"a": 2, "b": 1}, {},
]  # fmt: skip
RESTRICTIONS = [{"clientSource": ["10.0.0.0/8"]}]
# What the report must name. All of it is in the database `legacy`.
UNSUPPORTED = ["legacy.recursive", "legacy.computed", "legacy.french"]
# The namespaces and `_id`s of the documents that the target rejects.
REJECTED = [("legacy.nested", "1"), ("legacy.nested", "3"), ("legacy.nested_capped", "1")]


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.timezone.utc)


def _order(number: int) -> Document:
    # Multiplying by an odd number spreads the `_id`s, so that natural order is not `_id` order.
    return {
        "_id": number * 2654435761 % (1 << 32),
        "number": number,
        "tags": ["a", "b"],
        "o": {"n": 0},
        "text": f"{number:x} " * 20,
    }


def _largest(fill: str) -> Document:
    return {"_id": 1, "s": fill * (_DOCUMENT_BYTES_MAX - len(bson.encode({"_id": 1, "s": ""})))}


def fill(client: Client, documents: int) -> None:
    shop, kinds = client.shop, client.kinds
    for start in range(0, documents, 10_000):
        shop.orders.insert_many([_order(number) for number in range(start, min(start + 10_000, documents))])
    shop.orders.create_index("number", unique=True)
    shop.accounts.insert_many([{"_id": n, "balance": BALANCE, "seat": n} for n in range(ACCOUNTS)])
    shop.accounts.create_index("seat", unique=True)
    shop.create_collection("log", capped=True, size=1 << 20, max=40)
    shop.sessions.create_index("seen", expireAfterSeconds=2)
    shop.create_collection("weather", timeseries={"timeField": "at", "metaField": "station"}, expireAfterSeconds=86400)
    shop.ids.insert_many([{"_id": value, "n": 0} for value in _IDS])
    shop.large.insert_one(_largest("a"))
    shop.create_collection("names", collation={"locale": "en", "strength": 2})
    shop.names.create_index("plain", collation={"locale": "simple"})
    shop.names.create_index("inherited")

    values = {"re": Regex("a", "i"), "js": Code("f", {"x": 1}), "zero": -0.0, "$d": 1, "a.b": {"0": 1}}
    kinds.command("insert", "values", documents=[{"_id": n, **values} for n in (3, 1, 2)])
    kinds["values"].update_many({}, {"$set": {"empty": Timestamp(0, 0)}})
    kinds.validated.insert_one({"_id": 1, "age": "predates the validator"})
    kinds.command("collMod", "validated", validator={"$jsonSchema": {"properties": {"age": {"bsonType": "int"}}}})
    if client.server_info()["versionArray"] >= [8, 1]:
        kinds.command("collMod", "validated", validationAction="errorAndLog")
    kinds.create_collection("clustered", clusteredIndex={"key": {"_id": 1}, "unique": True, "name": "by_id"})
    kinds.clustered.insert_many([{"_id": n} for n in (3, 1, 2)])
    kinds.create_collection("images", changeStreamPreAndPostImages={"enabled": True})
    kinds.create_collection("adults", viewOn="validated", pipeline=[{"$match": {"age": {"$gte": 18}}}])
    kinds.indexed.insert_many([{"_id": n, "t": "some words", "g": [n, n], "k": n, "twice": 1} for n in range(3)])
    indexes: list[Document] = [
        {"key": {"t": "text"}, "weights": {"t": 3, "b": 2}, "default_language": "german"},
        {"key": {"g": "2dsphere"}},
        {"key": {"g": "2d"}, "bits": 20},
        {"key": {"k": "hashed"}},
        {"key": {"$**": 1}, "wildcardProjection": {"k": 1}},
        {"key": {"k": -1.0, "t": 1}, "hidden": True, "background": True},
        {"key": {"s": 1}, "sparse": True, "unique": True},
        {"key": {"p": 1}, "partialFilterExpression": {"k": {"$gt": 1}}, "expireAfterSeconds": 60},
        {"key": {"k": 1}},
        {"key": {"k": 1}, "unique": True},
        {"key": {"twice": 1}},
    ]
    kinds.command("createIndexes", "indexed", indexes=[{**index, "name": f"i{n}"} for n, index in enumerate(indexes)])
    kinds.command("collMod", "indexed", index={"name": "i10", "prepareUnique": True})
    # An update appends the field, whereas an insert would sort it in.
    kinds.create_collection("air", timeseries={"timeField": "at", "metaField": "m"})
    kinds.air.insert_many([{"at": _now(), "m": {"sensor": n}} for n in range(2)])
    kinds.air.update_many({"m.sensor": 1}, {"$set": {"m.room": 7}})
    kinds.air.create_index([("place", "2dsphere")])
    client.admin.settings.insert_one({"_id": 1, "n": 0})

    legacy = client.legacy
    legacy.create_collection("recursive", validator={"a": {"$regex": "<(?R)?>"}})
    function = {"$function": {"body": "function() {return 1}", "args": [], "lang": "js"}}
    legacy.create_collection("computed", viewOn="recursive", pipeline=[{"$set": {"x": function}}])
    deep: dict[str, object] = {}
    for _ in range(185):
        deep = {"a": deep}
    legacy.nested.insert_many([{"_id": 1, **deep}, {"_id": 2}, {"_id": 3, **deep}])
    legacy.create_collection("nested_capped", capped=True, size=4096).insert_many([{"_id": 1, **deep}, {"_id": 2}])
    kinds.references.insert_one({"_id": DBRef("c", 1)})
    legacy["system.js"].insert_one({"_id": "f", "value": Code("function() {}")})
    legacy.french.create_index("a", collation={"locale": "fr", "backwards": True})
    client.admin.command("createUser", "pinned", pwd=PASSWORD, roles=[], authenticationRestrictions=RESTRICTIONS)


def rewrite_largest(client: Client) -> None:
    client.shop.large.update_one({"_id": 1}, {"$set": {"s": _largest("b")["s"][:-20_000]}})
    client.shop.large.replace_one({"_id": 1}, _largest("c"))


class Load:
    """Each kind of work runs in its own thread. Failures are expected: the source is killed, and the catalog changes race."""

    def __init__(self, client: Client, documents: int, seed: int, pause: float) -> None:
        self._client, self._documents, self._next_number = client, documents, documents
        self._stopped = threading.Event()
        self.done: Counter[str] = Counter()
        work = [
            (self._write, pause),
            (self._transfer, pause),
            (self._write_special, pause * 3),
            (self._change_catalog, pause * 10),
        ]
        self._threads = [
            threading.Thread(target=self._repeat, args=(step, wait, random.Random(seed + n)), daemon=True)
            for n, (step, wait) in enumerate(work)
        ]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stopped.set()
        for thread in self._threads:
            thread.join()

    def _repeat(self, step: Callable[[random.Random], None], pause: float, chance: random.Random) -> None:
        while not self._stopped.wait(pause):
            try:
                step(chance)
                self.done[step.__name__.strip("_")] += 1
            except PyMongoError:
                self.done["failed"] += 1

    def _write(self, chance: random.Random) -> None:
        def some() -> Document:
            return {"_id": _order(chance.randrange(self._documents))["_id"]}

        self._next_number += 1
        again = _order(chance.randrange(self._documents))
        dotted = {"$setField": {"field": "o.n", "input": "$$ROOT", "value": {"0": chance.random()}}}
        self._client.shop.orders.bulk_write(
            [
                InsertOne(_order(self._next_number)),
                UpdateOne(some(), {"$inc": {"o.n": 1}, "$push": {"tags": "c"}, "$set": {"z.1": 1, "b": 2}}),
                UpdateOne(some(), {"$pop": {"tags": -1}, "$rename": {"text": "moved"}}),
                # Changes only the order of the fields.
                UpdateOne(some(), [{"$replaceWith": {"$mergeObjects": [{"_id": "$_id", "o": "$o"}, "$$ROOT"]}}]),
                UpdateOne(some(), [{"$replaceWith": dotted}]),
                DeleteOne(some()),
                ReplaceOne({"_id": again["_id"]}, again, upsert=True),
            ]
        )

    def _transfer(self, chance: random.Random) -> None:
        accounts = self._client.shop.accounts

        def transfer(session: ClientSession) -> None:
            payer, payee = accounts.find({"_id": {"$in": chance.sample(range(ACCOUNTS), 2)}}, session=session)
            # The two also swap a unique key.
            for account, amount, seat in ((payer, -7, -1), (payee, 7, payer["seat"]), (payer, 0, payee["seat"])):
                accounts.update_one(
                    {"_id": account["_id"]}, {"$inc": {"balance": amount}, "$set": {"seat": seat}}, session=session
                )
            self._client.audit.transfers.insert_one({"payer": payer["_id"]}, session=session)

        with self._client.start_session() as session:
            session.with_transaction(transfer)

    def _write_special(self, chance: random.Random) -> None:
        shop = self._client.shop
        shop.log.insert_many([{"_id": chance.random()} for _ in range(5)])
        shop.sessions.update_one({"_id": chance.randrange(100)}, {"$set": {"seen": _now()}}, upsert=True)
        shop.weather.insert_one({"at": _now(), "station": {"id": chance.randrange(3), "city": "x"}, "celsius": chance.random()})
        shop.ids.update_one({"_id": {"$eq": chance.choice(_IDS)}}, {"$inc": {"n": 1}})
        shop.ids.replace_one({"_id": 7}, {"_id": chance.choice([7, 7.0, Int64(7)]), "n": 0})
        odd = {"_id": "", "$price": chance.random(), "n": 0}
        shop.ids.update_one({"_id": ""}, [{"$replaceWith": {"$literal": odd}}])
        shop.ids.update_one({"_id": True}, {"$set": {"empty": Timestamp(0, 0), "n": chance.random()}})
        name = chance.choice(["ann", "Ann", "ANN", "bob", "Bob"])
        shop.names.delete_one({"_id": name})
        shop.names.insert_one({"_id": name})
        self._client.admin.settings.update_one({"_id": 1}, {"$inc": {"n": 1}})

    def _change_catalog(self, chance: random.Random) -> None:
        client = self._client
        database = client[chance.choice(["ddl", "ddl", "ddl", "other"])]
        name, other = chance.sample("abcd", 2)
        collection = database[name]
        # An index on `x` and `y` cannot hold two arrays.
        collection.insert_many([{"k": chance.random(), "x": [1], "y": [2] if chance.random() < 0.1 else 2} for _ in range(3)])
        changes: list[Callable[[], object]] = [
            collection.drop,
            lambda: collection.rename(other, dropTarget=True),
            lambda: collection.rename(other, dropTarget=True),
            lambda: client.admin.command("renameCollection", collection.full_name, to=f"other.{other}", dropTarget=True),
            lambda: client.drop_database("other"),
            lambda: collection.aggregate([{"$out": other}]),
            lambda: collection.create_index("k", unique=chance.random() < 0.5),
            lambda: (collection.delete_many({"y": [2]}), collection.create_index([("x", 1), ("y", 1)])),
            collection.drop_indexes,
            lambda: database.command(
                "collMod", name, validator=chance.choice([{}, {"k": {"$gte": 0}}]), validationLevel="moderate"
            ),
            lambda: database.command("collMod", name, index={"keyPattern": {"k": 1}, "hidden": chance.random() < 0.5}),
            lambda: database.command("convertToCapped", name, size=4096),
            lambda: database.command("cloneCollectionAsCapped", name, toCollection=other, size=4096),
            lambda: database.create_collection("view", viewOn=name, pipeline=[{"$limit": 1}]),
            lambda: database.command("collMod", "view", viewOn=other, pipeline=[]),
            database.view.drop,
        ]
        chance.choice(changes)()
