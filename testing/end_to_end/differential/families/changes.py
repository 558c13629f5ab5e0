"""The change events and oplog entries of a few writes, inside or outside a transaction."""

from collections.abc import Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from families.transactions import Transaction, is_statement, to_command
from generators import data, updates
from generators.data import chance, optional
from servers import DATABASE, Failure, Server
from values import Document

_EVENT_FIELDS = ("operationType", "documentKey", "updateDescription", "fullDocument", "fullDocumentBeforeChange")


def _write(rng: Random) -> Document:
    if chance(rng, 0.15):
        return {"insert": data.several(rng, 1, 2, lambda _: {"_id": rng.randint(10, 12), "a": data.value(rng)})}
    if chance(rng, 0.15):
        return {"delete": {"q": rng.choice([{}, {"_id": {"$gte": 10}}]), "limit": rng.randint(0, 1)}}
    return {"update": updates.statement(rng) | optional(rng, 0.3, multi=True)}


def _generate(rng: Random) -> Iterator[Case]:
    for _ in range(8):
        writes = data.several(rng, 1, 3, _write)
        yield Case(data.documents(rng, 2), indexes.NONE, {"writes": writes} | optional(rng, 0.25, transaction=True))


def _is_specified(case: Case) -> bool:
    writes = case.request.get("writes")
    return isinstance(writes, list) and all(map(is_statement, writes))


def _mark(server: Server, collection: str, marker: str) -> Document:
    return server.require({"insert": collection, "documents": [{"_id": marker}], "writeConcern": {"w": "majority"}})


def _run_writes(server: Server, case: Case, collection: str) -> Any:
    """Returns a cluster time before the writes. Inserts into another collection mark their start and end."""
    markers = server.load("markers", indexes.NONE, [])
    server.mark_modified(markers)
    server.mark_modified(collection)
    began = _mark(server, markers, "start")["operationTime"]
    transaction = Transaction(server, 0) if case.request.get("transaction") else None
    for write in case.request["writes"]:
        (transaction or server).run(to_command(collection, write))
    if transaction:
        transaction.finish("commit")
    _mark(server, markers, "end")
    return began


def _observe_events(server: Server, case: Case) -> list[Any]:
    began = _run_writes(server, case, case.load(server, "watched"))
    images = {"fullDocument": "whenAvailable", "fullDocumentBeforeChange": "whenAvailable"}
    stage = {"$changeStream": {"startAtOperationTime": began, **images}}
    cursor = server.require({"aggregate": 1, "pipeline": [stage], "cursor": {}})["cursor"]
    events = cursor["firstBatch"]
    while not events or events[-1]["documentKey"]["_id"] != "end":
        events += server.require({"getMore": cursor["id"], "collection": "$cmd.aggregate"})["cursor"]["nextBatch"]
    server.require({"killCursors": "$cmd.aggregate", "cursors": [cursor["id"]]})
    return [
        [
            {name: event[name] for name in _EVENT_FIELDS if name in event} | {"inTransaction": "txnNumber" in event}
            for event in events
            if event["ns"]["coll"].startswith("watched")
        ]
    ]


def _observe_oplog(server: Server, case: Case) -> list[Any]:
    collection = case.load(server, "watched")
    began = _run_writes(server, case, collection)
    entries = server.rows({"find": "oplog.rs", "filter": {"ts": {"$gt": began}}}, "local")
    if isinstance(entries, Failure):
        return [entries]
    # How inserts and deletes are batched into `applyOps` entries is unspecified.
    operations = (it for entry in entries for it in entry["o"].get("applyOps", [entry]))
    namespace = f"{DATABASE}.{collection}"
    return [[{name: it[name] for name in ("op", "o", "o2") if name in it} for it in operations if it["ns"] == namespace]]


EVENTS = Family("events", _generate, _observe_events, _is_specified)
OPLOG = Family("oplog", _generate, _observe_oplog, _is_specified)
