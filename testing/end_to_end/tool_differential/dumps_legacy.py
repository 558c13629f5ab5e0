"""The family for mongorestore on dumps of old MongoDB versions and of DocumentDB."""

import json
from datetime import UTC, datetime
from random import Random

import bson

from case import Case, Trial
from dumps_data import comparable, stored, write_files
from harness import Document
from servers import DATABASE

KEY_VALUES: tuple[object, ...] = (0, 0.0, True, False, "", "1", None, {}, 2.5)
ID_CHANGES: tuple[Document, ...] = ({"v": 4}, {"unique": True}, {"background": True})
WITHOUT_EFFECT: tuple[Document, ...] = (
    {}, {"v": 0}, {"v": 1}, {"v": 4}, {"safe": None}, {"w": 1}, {"background": True}, {"background": None}, {"dropDups": True},
    {"unique": 1}, {"unique": "true"}, {"storageEngine": {"mmapv1": {}}}, {"bucketSize": 1}, {"weights": {"a": 1}},
    {"clustered": False}, {"textIndexVersion": 2}, {"2dsphereIndexVersion": 2}, {"bits": 26, "min": 0, "max": 9},
)  # fmt: skip
# Each change of the unique index, and how the restored index differs from a plain unique one.
INDEX_CHANGES: tuple[tuple[Document, Document], ...] = (
    *((it, {}) for it in WITHOUT_EFFECT),
    *(({"expireAfterSeconds": it}, {}) for it in (None, "60", -1, 9_999_999_999)),
    *(({"sparse": it}, {"sparse": True}) for it in (1.0, "yes")),
    ({"default_language": "english"}, {"default_language": "english"}),
    *(({"key": {"a": it, "b": -1}}, {"key": [("a", it if it == 2.5 else 1), ("b", -1)]}) for it in KEY_VALUES),
)  # fmt: skip
# Options that have no effect on that index. A server may list or omit them.
INERT = ("2dsphereIndexVersion", "textIndexVersion", "bits", "min", "max")
# A lifetime of 68 years would delete the second document.
DOCUMENTS: tuple[Document, ...] = (
    {"_id": 1, "a": 1},
    {"_id": 2, "a": datetime(1950, 1, 1, tzinfo=UTC), "t": "Größe der Häuser", "language": "german"},
    {"_id": 3, "a": datetime(2020, 1, 1, tzinfo=UTC), "t": "running dogs"},
)
# Only text index version 1 accepts it.
KLINGON: Document = {"_id": 4, "a": 4, "t": "nuqneH", "language": "klingon"}
_TEXT = {"key": {"_fts": "text", "_ftsx": 1}, "weights": {"t": 1}, "default_language": "english", "language_override": "language"}
_SPHERE = {"key": {"g": "2dsphere"}}
# Each further index, and the fields that the conversion changes; `None` removes one. Without a key, the index is omitted.
OTHER_INDEXES: tuple[tuple[Document, Document], ...] = (
    ({**_TEXT, "textIndexVersion": 1}, {"textIndexVersion": 3}),
    ({**_TEXT, "textIndexVersion": 2}, {}),
    (_SPHERE, {"2dsphereIndexVersion": 1}),
    ({**_SPHERE, "2dsphereIndexVersion": 1}, {}),
    ({**_SPHERE, "2dsphereIndexVersion": 2}, {}),
    ({"key": {"g": "geoHaystack", "a": 1}, "bucketSize": 1}, {"key": None}),
    ({"key": {"a": 1, "c": 1}, "expireAfterSeconds": 60}, {"expireAfterSeconds": None}),
)
OPTIONS: tuple[Document, ...] = (
    {"create": "c"}, {"flags": 1}, {"usePowerOf2Sizes": True}, {"autoIndexId": True}, {"autoIndexId": False}, {"size": 4096},
    {"capped": False}, {"capped": 1, "size": 4096.0}, {"capped": True, "size": 4096, "max": 2147483647}, {"temp": True},
    {"storageEngine": {"documentDB": {"compression": {"enable": False}}}}, {"storageEngine": {"wiredTiger": {"configString": ""}}},
    {"indexOptionDefaults": {"storageEngine": {"mmapv1": {}}}}, {"recordPreImages": True},
)  # fmt: skip


def old_definitions(random: Random) -> Case:
    """Our tool must restore every document and the expected indexes, whatever MongoDB's does."""
    change, effect = random.choice(INDEX_CHANGES)
    other, conversion = random.choice(OTHER_INDEXES) if random.random() < 0.5 else ({}, {})
    is_unbuildable = other.get("textIndexVersion") == 1 and random.random() < 0.5
    documents = [bson.encode(it) for it in (*DOCUMENTS, *[KLINGON] * is_unbuildable)]
    expected = {"_id_": {"key": [("_id", 1)], "name": "_id_"}, "old": {"key": [("a", 1)], "name": "old", "unique": True, **effect}}
    converted = {field: it for field, it in {**other, **conversion}.items() if it is not None}
    if "key" in converted and not is_unbuildable:
        expected["other"] = comparable({**converted, "name": "other"})
    common = {"v": 1, "ns": f"{DATABASE}.c"}
    indexes = [
        {**common, "name": "_id_", "key": {"_id": 1}, **(random.choice(ID_CHANGES) if random.random() < 0.2 else {})},
        {**common, "name": "old", "key": {"a": 1}, "unique": True, **change},
        *([{**common, "name": "other", **other}] if other else []),
    ]
    options = random.choice(OPTIONS) if random.random() < 0.4 else {}
    contents = {f"dump/{DATABASE}/c.bson": b"".join(documents)}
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
        built = dict(found.get(f"{name} indexes", {}))
        built["old"] = {field: it for field, it in built.get("old", {}).items() if field not in INERT}
        is_capped = found.get(f"{name} options", ("", {}))[1].get("capped", False)
        checks = {
            "exit code": (code, int(is_unbuildable)),
            "documents": (found.get(f"{name} documents"), sorted(documents)),
            "indexes": (built, expected),
            "capped": (is_capped, bool(options.get("capped")) and "system.indexes" not in "".join(contents)),
        }
        wrong = {what: pair for what, pair in checks.items() if pair[0] != pair[1]}
        verdict = {"violation": wrong} if trial.maker == "cstore" and wrong else {}
        return {"exit code": code, **verdict, **(found if code == 0 else {})}

    return Case(f"{list(contents)}: {options}, {indexes}", observe)
