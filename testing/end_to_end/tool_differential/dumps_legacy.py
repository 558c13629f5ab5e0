"""The family for mongorestore on dumps of old MongoDB versions and of DocumentDB."""

import json
from random import Random

import bson

from case import Case, Trial
from dumps_data import stored, write_files
from harness import Document
from servers import DATABASE

KEY_VALUES: tuple[object, ...] = (0, 0.0, True, False, "", "1", None, {}, 2.5)
ID_CHANGES: tuple[Document, ...] = ({"v": 4}, {"unique": True}, {"background": True})
INDEX_CHANGES: tuple[Document, ...] = (
    {}, {"v": 0}, {"v": 1}, {"v": 4}, {"safe": None}, {"w": 1}, {"background": True}, {"background": None}, {"dropDups": True},
    {"unique": 1}, {"unique": "true"}, {"sparse": 1.0}, {"sparse": "yes"}, {"expireAfterSeconds": None}, {"expireAfterSeconds": "60"},
    {"expireAfterSeconds": -1}, {"storageEngine": {"mmapv1": {}}}, {"2dsphereIndexVersion": 2}, {"bits": 26, "min": 0, "max": 9},
    {"bucketSize": 1}, {"weights": {"a": 1}}, {"default_language": "english"}, {"textIndexVersion": 2},
    *({"key": {"a": it, "b": -1}} for it in KEY_VALUES),
)  # fmt: skip
_TEXT = {"key": {"_fts": "text", "_ftsx": 1}, "weights": {"t": 1}, "default_language": "english", "language_override": "language"}
OTHER_INDEXES: tuple[Document, ...] = (
    {**_TEXT, "textIndexVersion": 1},
    {**_TEXT, "textIndexVersion": 2},
    {"key": {"g": "2dsphere"}},
    {"key": {"g": "2dsphere"}, "2dsphereIndexVersion": 1},
    {"key": {"g": "2dsphere"}, "2dsphereIndexVersion": 2},
    {"key": {"g": "geoHaystack", "a": 1}, "bucketSize": 1},
    {"key": {"a": 1, "c": 1}, "expireAfterSeconds": 60},
)
OPTIONS: tuple[Document, ...] = (
    {"create": "c"}, {"flags": 1}, {"usePowerOf2Sizes": True}, {"autoIndexId": True}, {"autoIndexId": False}, {"size": 4096},
    {"capped": False}, {"capped": 1, "size": 4096.0}, {"capped": True, "size": 4096, "max": 2147483647}, {"temp": True},
    {"storageEngine": {"documentDB": {"compression": {"enable": False}}}}, {"storageEngine": {"wiredTiger": {"configString": ""}}},
    {"indexOptionDefaults": {"storageEngine": {"mmapv1": {}}}}, {"recordPreImages": True},
)  # fmt: skip


def old_definitions(random: Random) -> Case:
    """Every dump has a unique index, which our tool must restore whatever MongoDB's does."""
    common = {"v": 1, "ns": f"{DATABASE}.c"}
    indexes = [
        {**common, "name": "_id_", "key": {"_id": 1}, **(random.choice(ID_CHANGES) if random.random() < 0.2 else {})},
        {**common, "name": "old", "key": {"a": 1}, "unique": True, **random.choice(INDEX_CHANGES)},
        *([{**common, "name": "other", **random.choice(OTHER_INDEXES)}] if random.random() < 0.3 else []),
    ]
    options = random.choice(OPTIONS) if random.random() < 0.4 else {}
    contents = {f"dump/{DATABASE}/c.bson": bson.encode({"_id": 1, "a": 1})}
    if random.random() < 0.2:
        contents[f"dump/{DATABASE}/system.indexes.bson"] = b"".join(map(bson.encode, indexes))
    else:
        contents[f"dump/{DATABASE}/c.metadata.json"] = json.dumps({"options": options, "indexes": indexes}).encode()
    flags = random.choice(([], ["--convertLegacyIndexes"], ["--drop"], ["--db=copy", f"dump/{DATABASE}"]))

    def observe(trial: Trial) -> Document:
        write_files(trial.directory, contents)
        code = trial.run("mongorestore", trial.server.uri(), *flags).returncode
        found = stored(trial.server)
        name = "copy.c" if "--db=copy" in flags else f"{DATABASE}.c"
        is_whole = code == 0 and found.get(f"{name} indexes", {}).get("old", {}).get("unique") and found[f"{name} documents"]
        verdict = {"violation": "the document or its unique index is missing"} if trial.maker == "cstore" and not is_whole else {}
        return {"exit code": code, **verdict, **(found if code == 0 else {})}

    return Case(f"{list(contents)}: {options}, {indexes}", observe)
