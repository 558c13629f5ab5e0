"""Compares the work of plans on a large collection: keys and documents examined, and blocking sorts."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from generators import large, large_series
from servers import Server
from values import Document, walk

NAME = "plans"
_SERIES = "series"
_INDEXED_SERIES = "indexed_series"
_QUERIES_PER_INDEX_SET = 150
# Relative to one key. A document costs less in a collection scan than when it is fetched.
_FETCH_COST = 10
_SCAN_COST = 3
_SEEK_COST = 10
# Work is excessive above this multiple of MongoDB's, plus an allowance for choices between short scans.
_FACTOR_MAX = 2
_ALLOWANCE = 1_500
_BLOCK_ALLOWANCE = 1_024
# The multiple for a blocking sort that MongoDB avoids, which also delays the first row.
_BLOCKING_FACTOR_MAX = 1.5


@dataclass(frozen=True)
class Work:
    keys: int
    documents: int
    stages: tuple[str, ...]
    indexes: tuple[str, ...]
    # MongoDB seeks over every gap between its keys. We step over short gaps, and count those steps as keys.
    seeks: int

    @property
    def cost(self) -> int:
        return self.keys + self.seeks * _SEEK_COST + self.documents * (_SCAN_COST if "COLLSCAN" in self.stages else _FETCH_COST)

    def exceeds(self, other: "Work") -> bool:
        is_blocking = "SORT" in self.stages and "SORT" not in other.stages
        return self.cost > (_BLOCKING_FACTOR_MAX if is_blocking else _FACTOR_MAX) * other.cost + _ALLOWANCE

    def __str__(self) -> str:
        return f"{self.keys} keys, {self.documents} documents: {' '.join(self.stages + self.indexes)}"


def _stages(stage: Document) -> Iterator[Document]:
    yield stage
    for below in stage.get("inputStages", [stage["inputStage"]] if "inputStage" in stage else []):
        yield from _stages(below)


def _work(server: Server, command: Document) -> Work:
    explained = server.require({"explain": command, "verbosity": "executionStats"})
    explained = explained["stages"][0]["$cursor"] if "stages" in explained else explained
    plan, statistics = explained["queryPlanner"]["winningPlan"], explained["executionStats"]
    stages = list(_stages(plan.get("queryPlan", plan)))
    return Work(
        statistics["totalKeysExamined"],
        statistics["totalDocsExamined"],
        tuple(dict.fromkeys(it["stage"] for it in stages)),
        tuple(dict.fromkeys(it["indexName"] for it in stages if "indexName" in it)),
        # The stages of MongoDB's slot-based engine have other names for their inputs.
        sum(it.get("seeks", 0) for it in walk(statistics["executionStages"]) if isinstance(it, dict)),
    )


def _work_without_vectors(cstore: Server, command: Document) -> Work:
    """A scan of cached vectors replaces indexes on purpose, and counts documents that it does not read. Writes drop the vectors."""
    spread = {"_id": {"$in": list(range(0, large.DOCUMENTS, 250))}}
    cstore.require({"update": command["aggregate"], "updates": [{"q": spread, "u": {"$inc": {"touched": 1}}, "multi": True}]})
    return _work(cstore, command)


def _value_at(row: Document, path: str) -> Any:
    name, _, below = path.partition(".")
    return _value_at(row.get(name, {}), below) if below else row.get(name)


def _answer(server: Server, command: Document) -> Any:
    """The part of the result that no plan may change. A write is only explained."""
    if "count" in command:
        return server.require(command)["n"]
    if "distinct" in command:
        # Whether a missing field counts as null depends on MongoDB's plan.
        return sorted(it for it in server.require(command)["values"] if it is not None)
    if "aggregate" in command:
        return server.rows(command)
    if "find" not in command:
        return None
    if "projection" in command and "limit" not in command:
        projected = server.rows(command)
        assert isinstance(projected, list), f"{command}: {projected}"
        return sorted(repr([_value_at(row, path) for path in command["projection"]]) for row in projected)
    field = next(iter(command["sort"])) if "limit" in command else "_id"
    rows = server.rows({**command, "projection": {field: 1}})
    assert isinstance(rows, list), f"{command}: {rows}"
    values = [_value_at(row, field) for row in rows]
    return values if "limit" in command else sorted(values)


def _load(server: Server, collection: str, index_set: str) -> float:
    """Returns how many documents one examined document stands for."""
    if index_set in (_SERIES, _INDEXED_SERIES):
        documents = large_series.documents()
        server.require({"create": collection, "timeseries": large_series.OPTIONS})
        server.require({"insert": collection, "documents": documents})
        if index_set == _INDEXED_SERIES:
            server.require({"createIndexes": collection, "indexes": [{"key": it, "name": "_".join(it)} for it in large_series.INDEXES]})
        # Only cstore's SSTables have column blocks.
        server.require({"compact": collection, "force": True})
        buckets = server.require({"collStats": collection}).get("timeseries", {}).get("bucketCount")
        return len(documents) / buckets if buckets else 1
    server.require({"insert": collection, "documents": large.documents()})
    server.require({"createIndexes": collection, "indexes": large.index_specifications(index_set)})
    return 1


def compare(mongod: Server, cstore: Server, seed: int) -> bool:
    """Prints every different answer and every excess. Returns whether there was none."""
    failures = cheaper = 0
    index_sets = [*large.INDEX_SETS, _SERIES, _INDEXED_SERIES]
    for index_set in index_sets:
        collection, random = f"large_{index_set}", Random(f"{index_set} {seed}")
        bucket_size = _load(mongod, collection, index_set)
        _load(cstore, collection, index_set)
        for _ in range(_QUERIES_PER_INDEX_SET):
            is_series = index_set not in large.INDEX_SETS
            command = large_series.query(random, collection) if is_series else large.query(random, collection, index_set)
            theirs, ours = _work(mongod, command), _work(cstore, command)
            if "DISTINCT_SCAN" in theirs.stages and "DISTINCT_SCAN" in ours.stages:
                # MongoDB skips to each of these keys, but reports no seeks for this stage.
                theirs = replace(theirs, seeks=theirs.keys)
            if is_series:
                # MongoDB reads whole buckets, and a block of ours can be larger than a bucket.
                theirs = replace(theirs, keys=0, seeks=0, documents=round(theirs.documents * bucket_size), stages=("COLLSCAN", "SORT"))
                access = "FETCH" if "FETCH" in ours.stages else "COLLSCAN"
                ours = replace(ours, keys=0, documents=max(0, ours.documents - _BLOCK_ALLOWANCE), stages=(access,))
            cheaper += theirs.exceeds(ours)
            is_wrong = _answer(mongod, command) != _answer(cstore, command)
            if ours.exceeds(theirs) and not is_series and "aggregate" in command and "COLLSCAN" in ours.stages:
                ours = _work_without_vectors(cstore, command)
            if is_wrong or ours.exceeds(theirs):
                failures += 1
                print(f"{'wrong result' if is_wrong else 'excess'}: {command}\n  MongoDB: {theirs}\n  cstore:  {ours}\n")
        for server in (mongod, cstore):
            server.require({"drop": collection})
    queries = _QUERIES_PER_INDEX_SET * len(index_sets)
    print(f"{NAME}: {queries} queries, {failures} failed, {cheaper} with much less work than in MongoDB")
    print(flush=True)
    return failures == 0
