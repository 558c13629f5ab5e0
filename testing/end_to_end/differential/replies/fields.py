"""Compares the field names and BSON types of diagnostic replies. cstore must have every field of MongoDB's with its type, unless
omitted.py lists the field. It may have more fields."""

import re
from collections.abc import Iterator
from datetime import datetime
from typing import Any

from replies.omitted import OMITTED_FIELDS, OTHER_FIELDS
from servers import Server
from values import Document

NAME = "fields"
_DATABASE = "replies"
_SETUP: list[Document] = [
    {"createIndexes": "c", "indexes": [{"key": {key: 1}, "name": key} for key in "ab"]},
    {"insert": "c", "documents": [{"_id": n, "a": n % 10, "b": n, "c": n} for n in range(100)]},
    {"create": "capped", "capped": True, "size": 4096, "max": 10},
    {"create": "series", "timeseries": {"timeField": "t"}},
    {"insert": "series", "documents": [{"t": datetime(2020, 1, 1)}]},
    {"create": "view", "viewOn": "c", "pipeline": [{"$match": {"a": 1}}]},
]


def _pipeline(*stages: Document) -> Document:
    return {"aggregate": "c", "pipeline": list(stages), "cursor": {}}


_EXPLAINED: dict[str, Document] = {
    "scan": {"find": "c", "filter": {"c": 1}},
    "index": {"find": "c", "filter": {"a": 1}},
    "id": {"find": "c", "filter": {"_id": 1}},
    "two indexes": {"find": "c", "filter": {"b": 5, "a": {"$gt": 1}}},
    "covered": {"find": "c", "filter": {"a": 1}, "projection": {"_id": 0, "a": 1}},
    "sort": {"find": "c", "sort": {"c": 1}, "limit": 3},
    "page": {"find": "c", "sort": {"b": 1}, "skip": 2, "limit": 3},
    "or": {"find": "c", "filter": {"$or": [{"a": 1}, {"b": 2}]}},
    "missing": {"find": "missing"},
    "view": {"find": "view", "projection": {"c": 1}},
    "count": {"count": "c", "query": {"a": 1}},
    "count all": {"count": "c"},
    "distinct": {"distinct": "c", "key": "a"},
    "update": {"update": "c", "updates": [{"q": {"a": 1}, "u": {"$set": {"c": 1}}, "multi": True}]},
    "delete": {"delete": "c", "deletes": [{"q": {"a": 1}, "limit": 1}]},
    "findAndModify": {"findAndModify": "c", "query": {"a": 1}, "update": {"$set": {"c": 1}}},
    "match": _pipeline({"$match": {"a": 1}}),
    "match, project": _pipeline({"$match": {"a": 1}}, {"$project": {"c": 1}}),
    "match, exclude": _pipeline({"$match": {"a": 1}}, {"$project": {"c": 0}}),
    "match, unset": _pipeline({"$match": {"a": 1}}, {"$unset": "c"}),
    "match, compute": _pipeline({"$match": {"a": 1}}, {"$project": {"d": {"$add": ["$c", 1]}}}),
    "match, cover": _pipeline({"$match": {"a": 1}}, {"$project": {"_id": 0, "a": 1}}),
    "sort, limit, project": _pipeline({"$sort": {"b": 1}}, {"$limit": 3}, {"$project": {"c": 1}}),
    "match, project, limit": _pipeline({"$match": {"a": 1}}, {"$project": {"c": 1}}, {"$limit": 3}),
    "match, set": _pipeline({"$match": {"a": 1}}, {"$set": {"d": 1}}),
    "match, unwind": _pipeline({"$match": {"a": 1}}, {"$unwind": "$c"}),
    "match, group": _pipeline({"$match": {"a": 1}}, {"$group": {"_id": "$c", "n": {"$sum": 1}}}),
    "match, count": _pipeline({"$match": {"a": 1}}, {"$count": "n"}),
    "match, lookup": _pipeline({"$match": {"a": 1}}, {"$lookup": {"from": "c", "localField": "c", "foreignField": "b", "as": "d"}}),
}
_OF_MEMBER: dict[str, Document] = {name: {name: 1} for name in ("hello", "isMaster", "replSetGetStatus", "serverStatus")}
_COMMANDS: dict[str, Document] = {
    "hostInfo": {"hostInfo": 1},
    "dbStats": {"dbStats": 1},
    "dbStats free": {"dbStats": 1, "freeStorage": 1, "scale": 1024},
    **{f"collStats {name}": {"collStats": name} for name in ("c", "capped", "series", "missing")},
    "collStats stage": _pipeline({"$collStats": {"storageStats": {}, "count": {}, "latencyStats": {}, "queryExecStats": {}}}),
    "validate": {"validate": "c"},
    "validate full": {"validate": "c", "full": True},
    **{
        f"explain {name}, {verbosity}": {"explain": command, "verbosity": verbosity}
        for name, command in _EXPLAINED.items()
        for verbosity in ("queryPlanner", "allPlansExecution")
    },
}


def differing_fields(theirs: Any, ours: Any, path: str) -> Iterator[tuple[str, str | None]]:
    """Yields the path of each field that differs, and how; None if cstore lacks it."""
    if isinstance(theirs, dict) and isinstance(ours, dict):
        # cstore plans the branches of an `$or` without a stage for it.
        if theirs.get("stage") == "SUBPLAN":
            theirs = theirs["inputStage"]
        for name, value in theirs.items():
            if name in ours:
                yield from differing_fields(value, ours[name], f"{path}.{name}")
            elif not name.endswith(" (repeated)"):
                yield f"{path}.{name}", None
    elif type(theirs) is not type(ours):
        # A count is an int32 while it fits.
        if isinstance(theirs, int) and isinstance(ours, int) and max(theirs, ours) >= 2**31:
            return
        yield path, f"{type(theirs).__name__} in MongoDB, {type(ours).__name__} in cstore"
    elif isinstance(theirs, list):
        for their_element, our_element in zip(theirs, ours):
            yield from differing_fields(their_element, our_element, path)
    elif path.endswith(".stage") and theirs != ours:
        yield path, f"{theirs} in MongoDB, {ours} in cstore"


def is_listed(field: str, description: str | None) -> bool:
    """Whether omitted.py allows this difference. `field` is "LABEL: PATH"."""
    return any(re.fullmatch(it.pattern, field) for it in (OTHER_FIELDS if description else OTHER_FIELDS + OMITTED_FIELDS))


class Tally:
    def __init__(self) -> None:
        self._replies = self._failures = self._listed = 0

    def check(self, label: str, command: Document, database: str, mongod: Server, cstore: Server) -> None:
        self._replies += 1
        theirs, ours = (server.require(command, database) for server in (mongod, cstore))
        for path, description in dict(differing_fields(theirs, ours, "")).items():
            field = f"{label}: {path[1:]}"
            if is_listed(field, description):
                self._listed += 1
            else:
                self._failures += 1
                print(f"other field: {field}: {description or 'missing'}")

    def check_member(self, role: str, mongod: Server, cstore: Server) -> None:
        for name, command in _OF_MEMBER.items():
            self.check(f"{name} {role}", command, "admin", mongod, cstore)

    def finish(self, name: str) -> bool:
        print(f"{name}: {self._replies} replies, {self._failures} fields failed, {self._listed} listed\n", flush=True)
        return self._failures == 0


def compare(mongod: Server, cstore: Server) -> bool:
    """Prints every difference that is not listed. Returns whether there was none."""
    for server in (mongod, cstore):
        for command in _SETUP:
            server.require(command, _DATABASE)
    tally = Tally()
    tally.check_member("alone", mongod, cstore)
    for label, command in _COMMANDS.items():
        tally.check(label, command, "admin" if label == "hostInfo" else _DATABASE, mongod, cstore)
    for server in (mongod, cstore):
        server.require({"dropDatabase": 1}, _DATABASE)
    return tally.finish(NAME)
