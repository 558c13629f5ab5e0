"""Serves text and autocomplete indexes far beyond `--search-memory` through updates and leader kills."""

import itertools
import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from cluster import Cluster
from pymongo import MongoClient, UpdateOne
from pymongo.collection import Collection

MEMORY_MIB, SEARCH_MEMORY_MIB = 256, 64
FLAGS = ["--memory", str(MEMORY_MIB), "--search-memory", str(SEARCH_MEMORY_MIB)]
_KILLS, _ROUNDS_PER_PHASE, _UPDATES_PER_ROUND = 3, 60, 200
_INDEXES = {"text": {"body": {"type": "string"}}, "titles": {"title": {"type": "autocomplete"}}}


class _Workload:
    """Each document has the label of the round that last wrote it, in its title and in its body."""

    def __init__(self, notes: Collection[Any], count: int) -> None:
        self._notes, self._count, self._random = notes, count, random.Random(1)
        self._words = ["".join(self._random.choices("aeioubdklmnprst", k=self._random.randint(3, 9))) for _ in range(50_000)]
        self._weights = list(itertools.accumulate(1 / rank for rank in range(1, len(self._words) + 1)))
        self._ids_by_round: list[set[int]] = []
        self.searches = 0

    def _fields(self, label: str) -> dict[str, str]:
        words = self._random.choices(self._words, cum_weights=self._weights, k=30)
        return {"title": " ".join([*words[:5], label]), "body": " ".join([*words[5:], label, "every"])}

    def load(self) -> None:
        for first in range(0, self._count, 10_000):
            self._notes.insert_many({"_id": id, **self._fields("")} for id in range(first, min(first + 10_000, self._count)))

    def run_round(self, readers: list[Collection[Any]]) -> None:
        """Updates random documents and some of an earlier round, and searches for both rounds at once."""
        number = len(self._ids_by_round)
        earlier = self._random.randrange(max(number, 1))
        ids = set(self._random.sample(range(self._count), _UPDATES_PER_ROUND))
        ids.update(sorted(self._ids_by_round[earlier])[:10] if number else [])
        self._notes.bulk_write([UpdateOne({"_id": id}, {"$set": self._fields(f"x{number:04}x")}) for id in ids])
        self._ids_by_round = [it - ids for it in self._ids_by_round] + [ids]
        for sought in (number, earlier):
            for index, operator, path, query in (("text", "text", "body", "x"), ("titles", "autocomplete", "title", "")):
                found = self._agreed(readers, {"index": index, operator: {"path": path, "query": f"x{sought:04}{query}"}}, 1_000)
                if sorted(it["_id"] for it in found) != sorted(self._ids_by_round[sought]):
                    raise AssertionError(f"round {number}: {operator} has a stale result for round {sought}")
        words = self._fields("")["title"]
        self._agreed(readers, {"index": "text", "text": {"path": "body", "query": words}}, 10)
        self._agreed(readers, {"index": "titles", "autocomplete": {"path": "title", "query": words[:10]}}, 10)

    def check_count(self, reader: Collection[Any]) -> None:
        [meta] = reader.aggregate([{"$searchMeta": {"index": "text", "text": {"path": "body", "query": "every"}}}])
        if meta["count"]["lowerBound"] != self._count:
            raise AssertionError(f"the index has {meta} documents")

    def _agreed(self, readers: list[Collection[Any]], search: dict[str, Any], limit: int) -> list[Any]:
        stages: list[Any] = [{"$search": search}, {"$limit": limit}, {"$project": {"score": {"$meta": "searchScore"}}}]
        first, *others = (list(it.aggregate(stages)) for it in readers)
        self.searches += len(readers)
        if any(it != first for it in others):
            raise AssertionError(f"the members disagree on {search}")
        return first


def _mib(cluster: Cluster, number: int, metrics: str) -> float:
    with urlopen(f"http://127.0.0.1:{cluster.members[number].port + 2}/metrics") as reply:
        return sum(map(int, re.findall(rf"^cstore_search_(?:{metrics})_bytes\S* (\d+)$", reply.read().decode(), re.M))) / 2**20


def _peak_memory(cluster: Cluster, done: threading.Event) -> tuple[float, float]:
    """The most that any member had resident, and in its search indexes and their cache."""
    resident = search = 0.0
    while not done.wait(0.5):
        for number, member in enumerate(cluster.members):
            try:
                status = Path(f"/proc/{member.pid}/status").read_text()
                resident = max([resident, *(int(it) / 1024 for it in re.findall(r"VmHWM:\s*(\d+)", status))])
                search = max(search, _mib(cluster, number, "cache|index_memory"))
            except OSError:
                continue  # It has been killed.
    return resident, search


def run(cluster: Cluster, count: int) -> str:
    notes, done = MongoClient[Any](cluster.uri).test.notes, threading.Event()
    readers = [MongoClient[Any](it.uri, directConnection=True, readConcernLevel="majority").test.notes for it in cluster.members]
    workload = _Workload(notes, count)
    workload.load()
    with ThreadPoolExecutor(1) as background:
        peaks, began = background.submit(_peak_memory, cluster, done), time.monotonic()
        try:
            for name, fields in _INDEXES.items():
                notes.create_search_index({"name": name, "definition": {"mappings": {"fields": fields}}})
            workload.run_round(readers)
            build_seconds = time.monotonic() - began
            for _ in range(_KILLS):
                killed = cluster.kill_leader()
                for _ in range(_ROUNDS_PER_PHASE):
                    workload.run_round(readers[:killed] + readers[killed + 1 :])
                cluster.restart(killed)
                for _ in range(_ROUNDS_PER_PHASE):
                    workload.run_round(readers)
            for reader in readers:
                workload.check_count(reader)
        finally:
            done.set()
        resident, search = peaks.result()
    report = (
        f"{count} documents, {_mib(cluster, 0, 'index_disk'):.0f} MiB of indexes built in {build_seconds:.0f} s; "
        f"{workload.searches} searches and {_KILLS} kills; at most {resident:.0f} MiB resident, {search:.0f} in indexes and cache"
    )
    if resident > MEMORY_MIB + SEARCH_MEMORY_MIB or search > SEARCH_MEMORY_MIB:
        raise AssertionError(f"beyond the memory limits: {report}")
    return report
