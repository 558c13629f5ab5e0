"""The family for `mongorestore --oplogReplay`, on oplogs that MongoDB writes for a generated workload.

The test reads the dump itself, between the steps of the workload, so that a seed repeats its interleaving. As in `mongodump --oplog`,
the oplog starts first, then the collections are listed, and each is read at a later moment. The result must be the source's final state.
"""

from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

from bson import Code, CodecOptions, decode_all, json_util
from bson.raw_bson import RawBSONDocument
from pymongo.errors import BulkWriteError, OperationFailure

from case import Case, Trial
from dumps_data import INDEXES, OTHER, Collection, Recording, measurements, stored, write_files
from harness import Client, Document
from servers import DATABASE, Server

NAMES = ("a", "b", "c")
UPDATES = (
    {"$inc": {"k": 1}}, {"$set": {"o.p": 1}}, {"$set": {"o": 5}}, {"$unset": {"o": 1}}, {"$push": {"l": {"x": 1}}}, {"$pop": {"l": -1}},
    {"$set": {"l.2.x": 2}}, {"$rename": {"k": "j"}}, {"$set": {"l": "text"}}, [{"$set": {"q": "$n"}}, {"$unset": "k"}],
)  # fmt: skip
Step = Callable[[Client], object]


def document(number: int) -> Document:
    # The padding makes MongoDB log a diff instead of the new document.
    return {"_id": number, "n": number, "o": {"p": 0}, "l": [{"x": 0}], "padding": "x" * 200}


def transaction(client: Client, name: str, number: int) -> None:
    with client.start_session() as session, session.start_transaction():
        client[DATABASE][name].update_many({}, {"$inc": {"k": 1}}, session=session)
        client[DATABASE]["a"].delete_one({"_id": number}, session=session)
        client[DATABASE]["b"].insert_one(document(number + 100), session=session)


def steps(random: Random) -> dict[str, Step]:
    """One step of each kind. A step that MongoDB rejects does nothing."""
    (name, other), number = random.sample(NAMES, 2), random.randrange(8)
    update, index, batch = random.choice(UPDATES), random.randrange(len(INDEXES)), measurements(random)
    full = f"{DATABASE}.{name}"

    def command(**body: object) -> Step:
        return lambda client: client[DATABASE].command(body)

    def rename(to: str) -> Step:
        return lambda client: client.admin.command("renameCollection", full, to=to, dropTarget=True)

    def aggregate(last: Document) -> Step:
        return command(aggregate=name, pipeline=[{"$match": {"n": {"$ne": number}}}, last], cursor={})

    def series(client: Client) -> None:
        client[DATABASE].command("create", "readings", timeseries={"timeField": "t", "metaField": "m"})
        client[DATABASE].readings.insert_many(batch)

    return {
        "insert": lambda client: client[DATABASE][name].insert_many([document(number + 8), document(number)]),
        "update": lambda client: client[DATABASE][name].update_many({"_id": {"$lte": number}}, update),
        "replace": lambda client: client[DATABASE][name].replace_one({"_id": number}, {"n": number + 50}, upsert=True),
        "delete": lambda client: client[DATABASE][name].delete_many({"_id": {"$gte": number}}),
        "transaction": lambda client: transaction(client, name, number),
        "$out": aggregate({"$out": other}),
        "$merge": aggregate({"$merge": other}),
        "index": command(createIndexes=name, indexes=[{**INDEXES[index], "name": f"i{index}"}]),
        "failing index": command(createIndexes=name, indexes=[{"key": {"none": 1}, "name": "none", "unique": True}]),
        "drop indexes": command(dropIndexes=name, index=random.choice(("*", "i0", "i2"))),
        "change index": command(collMod=name, index={"name": "i2", **random.choice(({"expireAfterSeconds": 9}, {"hidden": True}))}),
        "validator": command(collMod=name, validator={"n": {"$lt": number}}, validationLevel="moderate", validationAction="error"),
        "create": command(create=name, **random.choice(({"collation": {"locale": "de"}}, {"capped": True, "size": 4096, "max": 3}))),
        "drop": command(drop=random.choice((name, name, "recent", "readings"))),
        "drop database": command(dropDatabase=1),
        "view": command(create="recent", viewOn=name, pipeline=[]),
        "change view": command(collMod="recent", viewOn=other, pipeline=[{"$match": {"n": number}}]),
        "function": lambda client: client[DATABASE]["system.js"].replace_one({"_id": "f"}, {"value": Code(f"{number}")}, upsert=True),
        "time series": series,
        "delete measurements": lambda client: client[DATABASE].readings.delete_many({"m": number % 2}),
        "convert to capped": command(convertToCapped=name, size=1 << 20),
        "rename": rename(f"{DATABASE}.{other}"),
        "rename across databases": rename(f"{OTHER}.{other}"),
    }


def listing(server: Server) -> dict[str, bytes]:
    """The metadata files."""
    found = {}
    for database in server.databases():
        for row in server.client[database].list_collections(filter={"name": {"$not": {"$regex": r"^system\.(views|buckets)"}}}):
            indexes = [] if row["type"] == "view" else list(server.client[database][row["name"]].list_indexes())
            metadata = {"options": row["options"], "indexes": indexes, "collectionName": row["name"], "type": row["type"]}
            if "uuid" in row["info"]:
                metadata["uuid"] = row["info"]["uuid"].hex()
            text = json_util.dumps(metadata, json_options=json_util.CANONICAL_JSON_OPTIONS)
            found[f"dump/{database}/{row['name']}.metadata.json"] = text.encode()
    return found


def updates_missing_document(contents: dict[str, bytes], place: str) -> bool:
    """Whether a replay by name meets an update of a document that is not there."""
    dumped = {name.removeprefix("dump/").removesuffix(".bson").replace("/", "."): it for name, it in contents.items() if ".bson" in name}
    present = {name: {repr(it.get("_id")) for it in decode_all(content)} for name, content in dumped.items()}
    for entry in decode_all(contents[place]):
        for operation in entry["o"].get("applyOps", [entry]):
            kind, written, ids = operation["op"], operation["o"], present.setdefault(operation["ns"], set())
            if kind == "u" and repr(operation["o2"]["_id"]) not in ids and not operation["ns"].startswith("config."):
                return True
            if kind in ("i", "d"):
                (ids.add if kind == "i" else ids.discard)(repr(written.get("_id")))
            elif "renameCollection" in written:
                present[written["to"]] = present.pop(written["renameCollection"], set())
    return False


def oplog(random: Random) -> Case:
    is_concurrent = random.random() < 0.6
    kinds = random.choices([*steps(random), *["update", "insert"] * 3, "rename", "rename"], k=12)
    listed_at = random.randrange(6) if is_concurrent else 0
    read_at = {name: random.randint(listed_at, len(kinds)) * is_concurrent for name in (*NAMES, "readings", "system.js")}
    # A collection that is renamed after it is listed and before it is read is in no dump.
    for moment in range(listed_at, max(read_at[name] for name in NAMES)):
        kinds[moment] = "update" if kinds[moment].startswith("rename") else kinds[moment]
    workload = [(kind, steps(random)[kind]) for kind in kinds]
    place = random.choice(("dump/oplog.bson", "dump/oplog.bson", "dump/local/oplog.rs.bson", "log.bson"))
    # An incremental backup restores the dump first, and each dump of the oplog in a run of its own.
    is_increment = not is_concurrent and random.random() < 0.5
    place = "increment/local/oplog.rs.bson" if is_increment else place
    flags = ["--oplogReplay", *["increment"] * is_increment, *["--oplogFile=log.bson"] * (place == "log.bson")]
    # A validator that the workload adds may reject the documents that were there before it.
    flags += ["--bypassDocumentValidation", *["--drop"] * (random.random() < 0.4)]

    def make(trial: Trial) -> tuple[Document, bool]:
        server = trial.server
        for name in NAMES[:2]:
            indexes = [{**INDEXES[number], "name": f"i{number}"} for number in (0, 2)]
            Collection(DATABASE, name, {}, indexes, [document(number) for number in range(4)]).create(server)
        log: Any = server.client.local.get_collection("oplog.rs", CodecOptions(RawBSONDocument))
        start = next(log.find().sort("$natural", -1).limit(1))["ts"]
        contents: dict[str, bytes] = {}
        for moment, (_, step) in enumerate([*workload, ("", lambda _: None)]):
            if moment == listed_at:
                contents = listing(server)
                for name in server.client[OTHER].list_collection_names():
                    contents[f"dump/{OTHER}/{name}.bson"] = b"".join(server.documents(OTHER, name))
            for name in [it for it in read_at if read_at[it] == moment and f"dump/{DATABASE}/{it}.metadata.json" in contents]:
                source = "system.buckets.readings" if name == "readings" else name
                contents[f"dump/{DATABASE}/{source}.bson"] = b"".join(server.documents(DATABASE, source))
            with suppress(OperationFailure, BulkWriteError):
                step(server.client)
        contents[place] = b"".join(it.raw for it in log.find({"ts": {"$gt": start}}))
        write_files(trial.directory, {**contents, "dump/.keep": b""})
        return stored(server), updates_missing_document(contents, place)

    recording = Recording(make)

    def observe(trial: Trial) -> Document:
        source, needs_upsert = recording.play(trial)
        if is_increment:
            trial.run("mongorestore", trial.server.uri()).check_returncode()
        elif "--drop" in flags and (trial.directory / f"dump/{DATABASE}/a.bson").exists():
            Collection(DATABASE, "a", documents=[{"_id": "old"}]).create(trial.server)
        code = trial.run("mongorestore", trial.server.uri(), *flags).returncode
        found = stored(trial.server)
        wrong = {name: (found.get(name), source.get(name)) for name in found | source if found.get(name) != source.get(name)}
        if trial.maker == "cstore" and (code or wrong):
            return {"exit code": code, "violation": wrong}
        return {"exit code": code, "is the source's state": code == 0 and not wrong, "updates a missing document": needs_upsert}

    traits = frozenset(["concurrent"] * is_concurrent)
    return Case(f"{[kind for kind, _ in workload]}, listed at {listed_at}, read at {read_at}, in {place}", observe, traits)
