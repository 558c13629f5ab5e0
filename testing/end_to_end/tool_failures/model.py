"""Generated collections, and their way into and out of a server."""

from dataclasses import dataclass, field
from datetime import datetime, timedelta
from random import Random

from harness import Client, Document

Name = tuple[str, str]
DATABASES = ["shop", "Sales-2", "größe", "dump", "oplog", "a%2Fb", "a+b", "archive"]
COLLECTIONS = ["orders", "users", "a.b", "with blank", "in/out", "100%", "größe", "x.bson", "x.metadata", "oplog", "ä" * 60]
WORDS = ["plain", "naïve", '"open', 'closed"', '"both"', "a,b", "c;d", "it's", "back\\slash", "{}"]
# The check's own writes, which no comparison includes.
PROBE = ("config", "probe")
OPTIONS: list[Document] = [
    {"capped": True, "size": 1 << 20},
    {"validator": {"text": {"$type": "string"}}},
    {"timeseries": {"timeField": "at"}},
    {"viewOn": "absent", "pipeline": []},
]


class Violation(Exception):
    """A tool has broken a guarantee."""


def require(condition: object, problem: str) -> None:
    if not condition:
        raise Violation(problem)


@dataclass
class Collection:
    documents: list[Document]
    indexes: list[str] = field(default_factory=list)
    options: Document = field(default_factory=dict)

    @staticmethod
    def described(documents: list[Document], indexes: list[Document], options: Document) -> "Collection":
        """Leaves out the defaults that a server adds."""
        kind = next((kind for kind in OPTIONS if kind.keys() <= options.keys()), {})
        names = sorted(index["name"] for index in indexes if index["name"] != "_id_")
        return Collection(sorted(documents, key=lambda document: str(document["_id"]).zfill(9)), names, kind)

    def index_models(self) -> list[Document]:
        return [{"v": 2, "key": {name: 1}, "name": name} for name in self.indexes]

    def __str__(self) -> str:
        return f"{len(self.documents)} documents, indexes {self.indexes}, options {list(self.options)}"


State = dict[Name, Collection]


def documents(random: Random, count: int) -> list[Document]:
    return [
        {"_id": number, "text": " ".join(random.sample(WORDS, 2)), "data": "x" + random.randbytes(100).hex()}
        for number in range(count)
    ]


def collection(random: Random, database: str) -> Collection:
    options = random.choice(OPTIONS) if random.random() < 0.3 else {}
    if database == "config" and "validator" in options:
        # The server rejects that combination.
        options = {}
    if "viewOn" in options:
        return Collection([], [], options)
    content = documents(random, random.choice([0, 1, 30, 120, 150]))
    if "timeseries" in options:
        content = [document | {"at": datetime(2026, 1, 1) + timedelta(seconds=document["_id"])} for document in content]
    return Collection(content, random.choice([[], [], ["text"], ["data"]]), options)


def state(random: Random, databases: list[str]) -> State:
    return {(database, name): collection(random, database) for database in databases for name in random.sample(COLLECTIONS, 2)}


def store(client: Client, wanted: State) -> None:
    """Changes only the collections that differ."""
    present = read(client)
    for name in present:
        if present[name] != wanted.get(name):
            client[name[0]].drop_collection(name[1])
    for name, content in wanted.items():
        if present.get(name) != content:
            database = client[name[0]]
            database.command("create", name[1], **content.options)
            if content.indexes:
                database.command("createIndexes", name[1], indexes=content.index_models())
            if content.documents:
                database[name[1]].insert_many(content.documents)


def is_compared(name: Name) -> bool:
    return not name[1].startswith("system.") and name not in (PROBE, ("local", "oplog.rs"), ("admin", "cstore_migration"))


def read(client: Client) -> State:
    found = {}
    for database in client.list_database_names():
        for row in client[database].list_collections():
            if is_compared(name := (database, row["name"])):
                source = client[database][row["name"]]
                indexes = [] if row["type"] == "view" else [dict(index) for index in source.list_indexes()]
                found[name] = Collection.described(list(source.find()), indexes, row["options"])
    return found


def require_equal(found: State, expected: State, problem: str) -> None:
    for name in sorted(found.keys() | expected.keys()):
        require(found.get(name) == expected.get(name), f"{problem}: {'.'.join(name)} has {found.get(name)}; expected {expected.get(name)}")
