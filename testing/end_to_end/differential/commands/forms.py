"""Reads forms.txt, and generates requests from its forms."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

from bson import Binary, Int64, Timestamp, json_util

from generators import data
from values import Document

DATABASE = "commands"
COLLECTIONS = ["c", "capped", "clustered", "series", "view"]
# Stands for the id of the latest cursor, which differs between the servers.
CURSOR = "@cursor"
_LINE = re.compile(r"(?P<then>then )?(?P<types>types )?(?:(?P<database>[\w$]+) )?(?P<command>\{.*)")


@dataclass(frozen=True)
class Form:
    template: Document
    database: str
    compares_values: bool

    @property
    def name(self) -> str:
        return next(iter(self.template))


def read() -> list[list[Form]]:
    """The sequences of forms that run together."""
    sequences: list[list[Form]] = []
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        if not (parts := _LINE.fullmatch(line)):
            raise ValueError(f"cannot parse {line}")
        if not parts["then"]:
            sequences.append([])
        template = json.loads(parts["command"], object_hook=json_util.object_hook)
        sequences[-1].append(Form(template, parts["database"] or DATABASE, not parts["types"]))
    return sequences


def document(rng: Random, identifier: int) -> Document:
    return {"_id": identifier, "k": rng.randrange(4), "v": data.value(rng)}


def _session(rng: Random) -> Document:
    return {"id": Binary(rng.randbytes(16), 4)}


_GENERATORS: dict[str, Callable[[Random], Any]] = {
    "@collection": lambda rng: rng.choice([*COLLECTIONS, "c", "missing"]),
    "@flag": lambda rng: data.chance(rng, 0.5),
    "@small": lambda rng: rng.randint(1, 4),
    "@id": lambda rng: rng.randrange(16),
    "@document": lambda rng: document(rng, rng.randrange(32)),
    "@filter": lambda rng: {rng.choice(["k", "_id"]): {rng.choice(["$eq", "$ne", "$lt", "$gte"]): rng.randrange(4)}},
    "@update": lambda rng: rng.choice([{"$set": {"v": data.value(rng)}}, {"$inc": {"k": 1}}, {"k": 0}, [{"$set": {"k": 2}}]]),
    "@session": _session,
    "@user": lambda rng: rng.choice(["user", "user", "other", "missing"]),
    "@role": lambda rng: rng.choice(["role", "read", "missing"]),
    "@privilege": lambda rng: {"resource": {"db": DATABASE, "collection": "c"}, "actions": [rng.choice(["find", "reIndex", "x"])]},
}


def generate(rng: Random, template: Any) -> Any:
    if isinstance(template, list):
        return [generate(rng, it) for it in template]
    if isinstance(template, dict):
        if "@" in template:
            return generate(rng, rng.choice(template["@"]))
        chosen = [name for name in template if not name.endswith("?") or data.chance(rng, 0.5)]
        return {name.removesuffix("?"): generate(rng, template[name]) for name in chosen}
    is_placeholder = isinstance(template, str) and template.startswith("@") and template != CURSOR
    return _GENERATORS[template](rng) if is_placeholder else template


def generic_arguments(rng: Random) -> Document:
    """Arguments that any command can have, and whose treatment can depend on whether the server replicates."""
    time = Timestamp(1, 1)
    levels = ["local", "available", "majority", "linearizable", "snapshot"]
    modes = ["primary", "primaryPreferred", "secondary", "secondaryPreferred", "nearest"]
    transaction = {"txnNumber": Int64(1), "autocommit": False}
    choices: list[Document] = [
        {"readConcern": {"level": rng.choice(levels)}},
        {"readConcern": rng.choice([{}, {"afterClusterTime": time}, {"level": "majority", "afterClusterTime": time}])},
        {"writeConcern": {"w": rng.choice([0, 1, "majority"])} | data.optional(rng, 0.3, wtimeout=60_000)},
        {"writeConcern": rng.choice([{}, {"j": True}, {"fsync": True}, {"w": 2}, {"w": "tag"}])},
        {"lsid": _session(rng)},
        {"lsid": _session(rng), "txnNumber": Int64(1)},
        {"lsid": _session(rng), **transaction, "startTransaction": True},
        {"$readPreference": {"mode": rng.choice(modes)}},
        {"$clusterTime": {"clusterTime": time, "signature": {"hash": bytes(20), "keyId": Int64(0)}}},
        {"maxTimeMS": 60_000, "comment": data.scalar(rng)},
        {"apiVersion": "1"} | data.optional(rng, 0.5, apiStrict=True),
    ]
    return rng.choice(choices)
