"""Measures the size and CPU time of text indexes beside tantivy, and beside other builds of cstore."""

import random
import re
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import servers
import tantivy
from pymongo.database import Database
from tantivy import Occur, Query

LIMIT, QUERIES, ROUNDS = 10, 100, 5
STRING, NUMBER = {"type": "string"}, {"type": "number"}
FIELDS: dict[str, Any] = {
    "prose": {"title": STRING, "body": STRING, "n": NUMBER},
    "autocomplete": {"title": {"type": "autocomplete"}},
}
Json = dict[str, Any]


@dataclass
class Member:
    database: Database[Any]
    directory: Path

    def __post_init__(self) -> None:
        # Linux encodes the CPU clock of a process in this way.
        self._clock = ~self.database.command("serverStatus")["pid"] << 3 | 2

    def cpu(self) -> float:
        return time.clock_gettime(self._clock)

    def settle(self) -> None:
        """Waits for merges and checkpoints."""
        busy = 1.0
        while busy > 0.1:
            began = self.cpu()
            time.sleep(3)
            busy = self.cpu() - began

    def build(self, name: str) -> float:
        definition = {"mappings": {"fields": FIELDS[name]}}
        self.settle()
        began = self.cpu()
        for collection in (self.database.texts, self.database.few):
            servers.start_index(collection, "search", definition, name)
        while not servers.is_ready(self.database.texts, name):
            time.sleep(0.5)
        self.settle()
        return self.cpu() - began

    def search(self, collection: str, searches: list[Json]) -> tuple[float, float]:
        """CPU and wall microseconds per search."""
        cpu, wall = self.cpu(), time.perf_counter()
        for search in searches:
            stages: list[Json] = [{"$search": {"index": "prose", **search}}, {"$limit": LIMIT}]
            meta = [{"$searchMeta": {"index": "prose", **search}}]
            list(self.database[collection].aggregate(meta if "facet" in search else stages))
        return (self.cpu() - cpu) * 1e6 / len(searches), (time.perf_counter() - wall) * 1e6 / len(searches)


def size(directory: Path) -> int:
    return sum(it.stat().st_size for it in directory.iterdir())


def fragments(title: str) -> list[str]:
    """What `autocomplete` indexes by default, joined so that tantivy's whitespace tokenizer keeps each whole."""
    joined = "_".join(title.split())
    starts = [0, *(it.end() for it in re.finditer("_", joined))]
    return [joined[start:end] for start in starts for end in range(start + 2, min(start + 15, len(joined)) + 1)]


def build_tantivy(name: str, documents: list[Json], directory: Path) -> tuple[Any, float]:
    """The time is that of tantivy's own threads. Like ours, the index can find and return each `_id`."""
    schema = tantivy.SchemaBuilder()
    schema.add_integer_field("_id", indexed=True, fast=True)
    if name == "prose":
        schema.add_text_field("title").add_text_field("body").add_integer_field("n", indexed=True, fast=True)
    else:
        schema.add_text_field("title", tokenizer_name="whitespace", index_option="freq")
        documents = [{"_id": it["_id"], "title": " ".join(fragments(it["title"]))} for it in documents]
    directory.mkdir()
    index = tantivy.Index(schema.build(), str(directory))
    prepared = [tantivy.Document(**it) for it in documents]
    began = time.process_time() - time.thread_time()
    writer = index.writer(1 << 30, 1)
    for document in prepared:
        writer.add_document(document)
    writer.commit()
    writer.wait_merging_threads()
    index.reload()
    return index, time.process_time() - time.thread_time() - began


def queries(words: list[str], n: int, schema: Any) -> dict[str, tuple[Json, Any]]:
    """Each kind of search for three consecutive words of a document, with tantivy's equivalent if it is compared."""

    def text(path: str, **options: Any) -> Json:
        return {"text": {"path": path, "query": " ".join(words), **options}}

    def terms(path: str, occur: Any = Occur.Should) -> Any:
        return Query.boolean_query([(occur, Query.term_query(schema, path, it, "freq")) for it in words])

    longest, low = max(words, key=len), n % 900
    within = Query.const_score_query(Query.range_query(schema, "n", tantivy.FieldType.Integer, low, low + 99), 0.0)
    return {
        "Any word": (text("body"), terms("body")),
        "All words": (text("body", matchCriteria="all"), terms("body", Occur.Must)),
        "Boosted": (
            {"compound": {"should": [text("title", score={"boost": {"value": 3}}), text("body")]}},
            Query.boolean_query([(Occur.Should, Query.boost_query(terms("title"), 3.0)), (Occur.Should, terms("body"))]),
        ),
        "Filtered": (
            {"compound": {"must": text("body"), "filter": {"range": {"path": "n", "gte": low, "lte": low + 99}}}},
            Query.boolean_query([(Occur.Must, terms("body")), (Occur.Must, within)]),
        ),
        "Phrase": ({"phrase": {"path": "body", "query": " ".join(words)}}, Query.phrase_query(schema, "body", list(words))),
        "One word": (text("body", query=longest), None),
        "Fuzzy": (text("body", query=longest, fuzzy={}), None),
        "Wildcard": ({"wildcard": {"path": "body", "query": longest[:4] + "*", "allowAnalyzedField": True}}, None),
        "Equal number": ({"equals": {"path": "n", "value": n}}, None),
        "Sorted": ({**text("body", query=longest), "sort": {"n": 1}}, None),
        "Facet": (
            {"facet": {"operator": text("body"), "facets": {"n": {"type": "number", "path": "n", "boundaries": [0, 9, 99]}}}},
            None,
        ),
        "Autocomplete": ({"index": "autocomplete", "autocomplete": {"path": "title", "query": longest[:4]}}, None),
    }


def tantivy_microseconds(search: Callable[[Any], Any], searches: list[Any]) -> float:
    began = time.thread_time()
    for query in searches:
        search(query)
    return (time.thread_time() - began) * 1e6 / len(searches)


def measure(programs: list[Path], glosses: list[str], count: int, work: Path) -> None:
    """The first program also runs with a tenth of its indexes' size as `--search-memory`."""
    draw, plain = random.Random(1), [re.findall("[a-z0-9]+", it.lower()) for it in glosses]
    words = [word for gloss in plain for word in gloss]
    documents = [
        {
            "_id": id,
            "title": " ".join(draw.sample(words, 6)),
            "body": " ".join(draw.sample(glosses, 4)),
            "n": draw.randrange(1_000),
        }
        for id in range(count)
    ]
    with ExitStack() as stack:

        def start(program: Path, mib: int) -> Member:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=work)))
            database = stack.enter_context(servers.cstore(program, directory, "--search-memory", str(mib)))
            database.texts.insert_many(documents)
            database.few.insert_many(documents[:LIMIT])
            return Member(database, directory / "cstore/search")

        members, indexes, total = [start(it, 8192) for it in programs], {}, 0
        for name in FIELDS:
            directory = members[0].directory.parents[1] / name
            seconds = [round(it.build(name), 2) for it in members]
            indexes[name], theirs = build_tantivy(name, documents, directory)
            # The inputs of the last merge stay until the next checkpoint.
            time.sleep(3)
            ours = size(members[0].directory) - total
            total += ours
            print(f"{name}: {ours / count:.0f} bytes a document, {ours / size(directory):.2f} of tantivy's", end="; ")
            print(f"CPU {seconds} s, {seconds[0] / theirs:.2f} of tantivy's", flush=True)
        members.append(start(programs[0], max(1, total // 10 >> 20)))
        print("With a tenth of the memory, CPU s:", [round(members[-1].build(it), 2) for it in FIELDS])
        starts = ((it, draw.randrange(len(it) - 2)) for it in draw.sample([it for it in plain if len(it) > 2], QUERIES))
        drawn = [queries(it[at : at + 3], draw.randrange(1_000), indexes["prose"].schema) for it, at in starts]
        search = partial(indexes["prose"].searcher().search, limit=LIMIT, count=False)
        print(
            "| Search | CPU, µs | Less the protocol, to tantivy's | Latency with a tenth of the memory | CPU to other builds' |"
        )
        for name in drawn[0]:
            searches, equivalents = (list(it) for it in zip(*(it[name] for it in drawn)))
            rounds = []
            for _ in range(ROUNDS):
                (cpu, wall), *others, (_, small) = (it.search("texts", searches) for it in members)
                protocol, _ = members[0].search("few", [{"exists": {"path": "n"}}] * QUERIES)
                theirs = tantivy_microseconds(search, equivalents) if equivalents[0] else float("nan")
                rounds.append([cpu, (cpu - protocol) / theirs, small / wall, *(cpu / it for it, _ in others)])
            print(f"| {name} | " + " | ".join(f"{statistics.median(it):.2f}" for it in zip(*rounds)) + " |", flush=True)
