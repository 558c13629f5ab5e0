"""Runs a query on one server, and measures what the first batch and the whole result cost it."""

import time
from dataclasses import dataclass

import bson
from bson.codec_options import CodecOptions
from bson.raw_bson import RawBSONDocument
from pymongo.client_session import ClientSession
from pymongo.errors import OperationFailure

import harness
from datasets import Dataset
from harness import Document
from queries import Query

_VIEW = "view"
_TIME_MS_MAX = 10_000


@dataclass(frozen=True)
class Cost:
    cpu_ms: float
    keys: int
    documents: int

    def __sub__(self, earlier: "Cost") -> "Cost":
        return Cost(self.cpu_ms - earlier.cpu_ms, self.keys - earlier.keys, self.documents - earlier.documents)

    def __add__(self, other: "Cost") -> "Cost":
        return Cost(self.cpu_ms + other.cpu_ms, self.keys + other.keys, self.documents + other.documents)

    def __str__(self) -> str:
        return f"{self.cpu_ms:.1f} ms, {self.keys} keys, {self.documents} documents"


@dataclass(frozen=True)
class Measurement:
    first_batch: Cost
    whole: Cost
    # The number of rows or distinct values, or the count.
    size: int


@dataclass(frozen=True)
class Failure:
    code: int
    message: str


class Meter:
    def __init__(self, server: harness.Server, client: harness.Client) -> None:
        # Linux's clock of a process's CPU time, as clock_getcpuclockid(3) computes it. It includes background threads.
        self._clock = ~server.pid << 3 | 2
        self._client = client
        self._database = client["cost"]
        self._view: Document = {}
        self._runs = 0

    def load(self, data: Dataset) -> None:
        data.load(self._database)
        self._view, self._runs = {}, 0

    def measure(self, data: Dataset, query: Query) -> Measurement | Failure:
        self._runs += 1
        data.change(self._database, self._runs)
        source = self._source(query)
        command = {query.name: source, **query.arguments, "maxTimeMS": _TIME_MS_MAX}
        if query.name == "aggregate":
            command["cursor"] = {}
        try:
            with self._client.start_session() as session:
                return self._exhaust(session, source, command)
        except OperationFailure as error:
            return Failure(error.code or 0, (error.details or {}).get("errmsg", ""))

    def _source(self, query: Query) -> str:
        if not query.view:
            return query.collection
        view: Document = {"viewOn": query.collection, "pipeline": query.view}
        if view != self._view:
            self._database.drop_collection(_VIEW)
            self._database.command("create", _VIEW, **view)
            self._view = view
        return _VIEW

    def _exhaust(self, session: ClientSession, source: str, command: Document) -> Measurement:
        reply, first_batch = self._run(session, command)
        if "cursor" not in reply:
            return Measurement(first_batch, first_batch, reply["n"] if "n" in reply else len(reply["values"]))
        whole, size = first_batch, len(reply["cursor"]["firstBatch"])
        while cursor := reply["cursor"]["id"]:
            reply, cost = self._run(session, {"getMore": bson.Int64(cursor), "collection": source})
            whole, size = whole + cost, size + len(reply["cursor"]["nextBatch"])
        return Measurement(first_batch, whole, size)

    def _run(self, session: ClientSession, command: Document) -> tuple[RawBSONDocument, Cost]:
        keys, documents = self._examined()
        began_ms = self._cpu_ms()
        # Decoding the rows would take longer than producing them.
        reply = self._database.command(command, session=session, codec_options=CodecOptions(RawBSONDocument))
        return reply, Cost(self._cpu_ms(), *self._examined()) - Cost(began_ms, keys, documents)

    def _cpu_ms(self) -> float:
        return time.clock_gettime(self._clock) * 1e3

    def _examined(self) -> tuple[int, int]:
        counters = self._database.command("serverStatus", wiredTiger=0, tcmalloc=0)["metrics"]["queryExecutor"]
        return counters["scanned"], counters["scannedObjects"]
