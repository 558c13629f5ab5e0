"""Generates databases for the dump families, and compares servers' contents."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any

import bson
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

from case import Trial
from harness import Document
from servers import DATABASE, Server

OTHER = "blog"
NAMES = ("orders", "people", "tmp_a", "a.b", "größe", "with blank", "100%+", "a/b", "x.bson", "oplog", "x.metadata", "star*", "ä" * 90)
# In the future, so that nothing expires.
EPOCH = datetime(2200, 1, 1, tzinfo=UTC)
VALUES: tuple[object, ...] = (
    None, True, 1, Int64(1), -0.0, 1.5, float("inf"), Decimal128("1.10"), "", "é\0x", EPOCH, Timestamp(5, 1), MinKey(), MaxKey(),
    Binary(b"\x01" * 16, 4), Binary(b"", 128), Regex("^a", "i"), Code("f()"), [], [1, [2]], {"b": 1, "a": {}}, {"a.b": 1}, {"$x": 1},
)  # fmt: skip
# A BSON file whose first document has such a size starts like a gzip, JSON or ZIP file.
MISLEADING_SIZES = (0x8B1F, 0x088B1F, ord("{"), ord("["), 0x4B50)
OPTIONS: tuple[Document, ...] = (
    {"capped": True, "size": 1 << 20, "max": 50},
    {"collation": {"locale": "de", "strength": 2}},
    {"validator": {"n": {"$gte": Int64(0)}}, "validationLevel": "moderate", "validationAction": "error"},
    {"validator": {"$jsonSchema": {"required": ["n"]}}, "validationLevel": "strict", "validationAction": "warn"},
    {"clusteredIndex": {"key": {"_id": 1}, "unique": True}},
    {"changeStreamPreAndPostImages": {"enabled": True}},
)
INDEXES: tuple[Document, ...] = (
    {"key": {"n": 1}, "unique": True},
    {"key": {"z": -1.0, "n": Int64(1)}, "sparse": True},
    {"key": {"at": 1}, "expireAfterSeconds": 3600},
    {"key": {"p": 1}, "partialFilterExpression": {"n": {"$gt": 1.5}, "at": {"$lt": EPOCH}}},
    {"key": {"s": "text", "t": "text"}, "weights": {"s": 3}, "default_language": "german"},
    {"key": {"g": "2dsphere"}},
    {"key": {"l": "2d"}, "bits": 20, "min": -5.0, "max": 5.0},
    {"key": {"h.i": "hashed"}},
    {"key": {"w.$**": 1}},
    {"key": {"c": 1}, "collation": {"locale": "fr"}},
    {"key": {"d": 1}, "collation": {"locale": "simple"}, "hidden": True},
)


@dataclass
class Collection:
    database: str
    name: str
    options: Document = field(default_factory=dict)
    indexes: list[Document] = field(default_factory=list)
    documents: list[Document] = field(default_factory=list)

    def create(self, server: Server) -> None:
        database = server.client[self.database]
        database.command({"create": self.name, **self.options})
        if self.indexes:
            database.command("createIndexes", self.name, indexes=self.indexes)
        if self.documents:
            database[self.name].insert_many(self.documents)


def ordinary(random: Random, database: str, name: str) -> Collection:
    documents = [{"_id": n, "n": n, "v": random.choice(VALUES)} for n in random.sample(range(20), random.choice((0, 1, 3, 12)))]
    if documents and random.random() < 0.3:
        padded = documents[0] = {**documents[0], "v": ""}
        padded["v"] = "x" * (random.choice(MISLEADING_SIZES) - len(bson.encode(padded)))
    indexes = [{**it, "name": f"i{number}"} for number, it in enumerate(random.sample(INDEXES, random.choice((0, 0, 1, 3))))]
    options = random.choice(OPTIONS) if random.random() < 0.4 else {}
    if "capped" in options:
        indexes = [it for it in indexes if "expireAfterSeconds" not in it]
    if "collation" in options:
        indexes = [it for it in indexes if not {"text", "2d"}.intersection(it["key"].values())]
    return Collection(database, name, options, indexes, documents)


def measurements(random: Random) -> list[Document]:
    numbers = random.sample(range(1000), 4)
    return [{"_id": ObjectId(random.randbytes(12)), "t": EPOCH + timedelta(seconds=n), "m": n % 2, "n": n} for n in numbers]


def collections(random: Random) -> list[Collection]:
    """The first is an ordinary collection of `DATABASE`."""
    found = [ordinary(random, DATABASE, name) for name in random.sample(NAMES, random.randint(1, 3))]
    extras = [
        ordinary(random, OTHER, random.choice(NAMES)),
        Collection(DATABASE, "recent", {"viewOn": found[0].name, "pipeline": [{"$match": {"n": {"$gt": Int64(2)}}}]}),
        Collection(DATABASE, "readings", {"timeseries": {"timeField": "t", "metaField": "m"}}, [], measurements(random)),
        Collection(DATABASE, "system.js", documents=[{"_id": "f", "value": Code("function() {}")}]),
    ]
    return found + [it for it in extras if random.random() < 0.3]


def comparable(described: Document) -> Document:
    """Options or an index, without what describes a server instead of the data. The order of an index key counts."""
    kept = {name: value for name, value in described.items() if name not in ("v", "ns", "background", "bucketSize")}
    if "collation" in kept:
        kept["collation"] = {name: value for name, value in kept["collation"].items() if name != "version"}
    if "key" in kept:
        kept["key"] = list(kept["key"].items())
    return kept


def stored(server: Server) -> Document:
    """The contents of a server, with its users and roles outside `admin`."""
    found = server.contents()
    for name in [it.removesuffix(" options") for it in found if it.endswith(" options")]:
        kind, options = found[f"{name} options"]
        found[f"{name} options"] = (kind, comparable(options))
        if kind != "view":
            found[f"{name} indexes"] = {key: comparable(index) for key, index in found[f"{name} indexes"].items()}
        if kind == "timeseries":
            found[f"{name} documents"] = sorted(repr(sorted(bson.decode(it).items())) for it in found[f"{name} documents"])
    for collection in ("system.users", "system.roles"):
        accounts = server.client.admin[collection].find({"db": {"$ne": "admin"}})
        found[collection] = {it["_id"]: (it["roles"], it.get("privileges")) for it in accounts}
    return found


def add_accounts(server: Server) -> None:
    database = server.client[DATABASE]
    database.command("createRole", "clerk", privileges=[{"resource": {"db": DATABASE, "collection": "a"}, "actions": ["find"]}], roles=[])
    database.command("createUser", "ann", pwd="ann", roles=["clerk"], mechanisms=["SCRAM-SHA-1"])


def remove_accounts(server: Server) -> None:
    for collection, command in (("system.users", "dropAllUsersFromDatabase"), ("system.roles", "dropAllRolesFromDatabase")):
        for database in server.client.admin[collection].distinct("db", {"db": {"$ne": "admin"}}):
            server.client[database].command(command)


def files(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in sorted(directory.rglob("*")) if path.is_file()}


def write_files(directory: Path, contents: dict[str, bytes]) -> None:
    for name, content in contents.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


class Recording:
    """Runs `make` only in a case's first trial, on MongoDB, and gives the files that it wrote and its result to every trial."""

    def __init__(self, make: Callable[[Trial], Any]) -> None:
        self.make = make
        self.made: tuple[dict[str, bytes], Any] | None = None

    def play(self, trial: Trial) -> Any:
        if self.made is None:
            result = self.make(trial)
            self.made = files(trial.directory), result
            trial.server.reset()
            remove_accounts(trial.server)
        write_files(trial.directory, self.made[0])
        return self.made[1]
