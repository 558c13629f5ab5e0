"""Checks that a search reflects the write that was acknowledged just before it, while leaders are killed and restarted.

Each version of a document has a unique word, and that word's vector. After a write, a search must find the new version and must
not find the old one. Nothing is retried here, except by the driver: an error fails the run.
"""

import random
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from cluster import Cluster
from harness import Client, Document, wait_for
from model import DIMENSIONS, embed
from pymongo import ReadPreference
from pymongo.client_session import ClientSession
from pymongo.collection import Collection
from pymongo.errors import PyMongoError
from pymongo.operations import SearchIndexModel
from pymongo.read_concern import ReadConcern

_WRITERS = 4
_ROUNDS_PER_KILL = 300
_DOCUMENTS_PER_WRITER_MAX = 25
# With more candidates than documents, an approximate search must find the exact result.
_CANDIDATES = 2 * _WRITERS * _DOCUMENTS_PER_WRITER_MAX
_INDEXES = [
    SearchIndexModel({"mappings": {"fields": {"word": {"type": "string"}}}}, "default"),
    SearchIndexModel(
        {"fields": [{"type": "vector", "path": "vector", "numDimensions": DIMENSIONS, "similarity": "cosine"}]},
        "vectors",
        "vectorSearch",
    ),
]

Aggregate = Callable[[list[Document]], list[Document]]


def _version(word: str) -> Document:
    return {"word": word, "vector": embed(word)}


def _text(aggregate: Aggregate, word: str, exists: bool) -> bool:
    rows = aggregate([{"$search": {"text": {"path": "word", "query": word}}}])
    return [row["word"] for row in rows] == ([word] if exists else [])


def _count(aggregate: Aggregate, word: str, exists: bool) -> bool:
    """Reads only the index, so fetching the documents cannot hide a stale entry."""
    [row] = aggregate([{"$searchMeta": {"text": {"path": "word", "query": word}, "count": {"type": "total"}}}])
    return bool(row["count"]["total"] == int(exists))


def _vector(options: Document, aggregate: Aggregate, word: str, exists: bool) -> bool:
    search = {"index": "vectors", "path": "vector", "queryVector": embed(word), "limit": 1, **options}
    rows = aggregate([{"$vectorSearch": search}, {"$project": {"word": 1, "score": {"$meta": "vectorSearchScore"}}}])
    # The collection is never empty, so a missing row means that a deleted document took its place.
    return [(row["word"] == word, row["score"] > 0.999) for row in rows] == [(exists, exists)]


_SEARCHES: dict[str, Callable[[Aggregate, str, bool], bool]] = {
    "$search": _text,
    "$searchMeta": _count,
    "approximate $vectorSearch": partial(_vector, {"numCandidates": _CANDIDATES}),
    "exact $vectorSearch": partial(_vector, {"exact": True}),
}


class _Writer:
    """Writes only its own documents, so it knows their current versions."""

    def __init__(self, number: int, collection: Collection[Document], session: ClientSession) -> None:
        self._number, self._collection, self._session = number, collection, session
        self._generator = random.Random(number)
        self._words: dict[str, str] = {}
        self.rounds = 0
        self.stale: list[str] = []
        secondary = collection.with_options(read_preference=ReadPreference.SECONDARY)
        self._readers = {
            "the primary": (collection, None),
            "a secondary in the writer's session": (secondary, session),
            "a secondary with read concern majority": (secondary.with_options(read_concern=ReadConcern("majority")), None),
        }

    def run(self, rounds: int, halfway: threading.Event) -> None:
        try:
            for done in range(rounds):
                if done == rounds // 2:
                    halfway.set()
                self._round()
        finally:
            halfway.set()

    def _round(self) -> None:
        reader = self._generator.choice(list(self._readers))
        search = self._generator.choice(list(_SEARCHES))
        collection, session = self._readers[reader]
        for word, exists in self._write():
            if not _SEARCHES[search](lambda pipeline: collection.aggregate(pipeline, session).to_list(), word, exists):
                self.stale.append(f"{search} on {reader} {'misses' if exists else 'still finds'} {word}")
        self.rounds += 1

    def _write(self) -> list[tuple[str, bool]]:
        """Returns the words that the write added or removed, and whether each exists now."""
        id = f"{self._number}-{self._generator.randrange(_DOCUMENTS_PER_WRITER_MAX)}"
        old, new = self._words.pop(id, None), f"writer{self._number}round{self.rounds}"
        if old is None:
            self._collection.insert_one({"_id": id, **_version(new)}, session=self._session)
            self._words[id] = new
            return [(new, True)]
        if self._generator.random() < 0.5:
            assert self._collection.delete_one({"_id": id}, session=self._session).deleted_count == 1
            return [(old, False)]
        assert self._collection.update_one({"_id": id}, {"$set": _version(new)}, session=self._session).modified_count == 1
        self._words[id] = new
        return self._generator.sample([(old, False), (new, True)], 2)


def run(cluster: Cluster, rounds: int) -> str:
    with Client(cluster.uri) as client, ThreadPoolExecutor(_WRITERS) as threads:
        collection = client.consistency.words
        collection.insert_one(_version("permanent"))
        collection.create_search_indexes(_INDEXES)
        wait_for(
            "the indexes",
            lambda: [index["status"] for index in collection.list_search_indexes()] == ["READY"] * len(_INDEXES),
            ignore=PyMongoError,
        )
        writers = [_Writer(number, collection, client.start_session(causal_consistency=True)) for number in range(_WRITERS)]
        kills = 0
        for first in range(0, rounds, _ROUNDS_PER_KILL):
            batch, halfway = range(first, min(rounds, first + _ROUNDS_PER_KILL)), threading.Event()
            running = [threads.submit(writer.run, len(batch[number::_WRITERS]), halfway) for number, writer in enumerate(writers)]
            halfway.wait()
            # The writers continue during the election, and while the member recovers its indexes.
            cluster.restart(cluster.kill_leader())
            kills += 1
            for future in running:
                future.result()
    stale = [result for writer in writers for result in writer.stale]
    summary = f"{sum(writer.rounds for writer in writers)} rounds, {kills} leader kills, {len(stale)} stale results"
    assert not stale, "\n".join([summary, *stale[:20]])
    return summary
