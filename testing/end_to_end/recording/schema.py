"""The collections of a recording: their options, their indexes, and the documents that they take."""

from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any

from bson import DatetimeMS

import indexes
from generators import data
from values import Document

# Feature levels (docs/internals/feature_levels.md).
TRANSACTIONS = 6
LAYOUTS = 7
SEARCH = 9
DELTAS = 10

# A date has either expired when it is written or lies in the year 2300, so the recorded state never expires.
FUTURE_MS = 10_413_792_000_000
_WORDS = ["running", "runs", "the", "Straße", "strasse", "Häuser", "café", "CAFE", "dogs", "бегущие", "a10", "don't"]


def _text(rng: Random, identifier: int) -> Document:
    language = data.optional(rng, 0.3, language=rng.choice(["german", "russian", "none"]))
    return data.document(rng, identifier) | {"s": " ".join(rng.sample(_WORDS, 3))} | language


def _article(rng: Random, identifier: int) -> Document:
    return _text(rng, identifier) | {"vector": [rng.randint(-40, 40) / 8 for _ in range(4)]}


def _page(rng: Random, identifier: int) -> Document:
    words = " ".join(f"w{rng.randrange(20_000)}" for _ in range(120))
    return {"_id": identifier, "g": rng.randint(0, 2), "s": f"<p>{rng.choice(_WORDS)}</p> {words}"}


def _synonyms(rng: Random, identifier: int) -> Document:
    return {"_id": identifier, "mappingType": "equivalent", "synonyms": ["hounds", rng.choice(["dogs", "runs"])]}


def _place(rng: Random, identifier: int) -> Document:
    x, y = rng.randint(-1700, 1700) / 10, rng.randint(-800, 800) / 10
    shapes = [
        {"type": "Point", "coordinates": [x, y]},
        {"type": "LineString", "coordinates": [[x, y], [x + 1.3, y + 1]]},
        {"type": "Polygon", "coordinates": [[[x, y], [x + 1.3, y], [x + 1.3, y + 1], [x, y]]]},
        {"type": "Point", "coordinates": [x, 100]},
    ]
    fields = {"_id": identifier, "g": rng.randint(0, 2), "n": data.number(rng)}
    return fields | {"p": [x, y], "shape": rng.choices(shapes, [5, 2, 2, 1])[0]}


def _long_keys(rng: Random, identifier: int) -> Document:
    """Keys around the length at which they are shortened, with a common prefix."""
    def key() -> str:
        return "k" * rng.choice([2040, 2046, 2100, 5000]) + str(rng.randint(0, 30))

    return {"_id": rng.choice([identifier, key()]), "g": rng.randint(0, 2), "s": key(), "l": [key(), data.small(rng)]}


def _named(rng: Random, identifier: int) -> Document:
    return data.document(rng, identifier) | {"_id": data.string(rng) + str(identifier % 7)}


def _expiring(rng: Random, identifier: int) -> Document:
    return {"_id": identifier, "g": rng.randint(0, 2), "expires": DatetimeMS(rng.choice([0, FUTURE_MS]) + identifier)}


def _measurement(rng: Random, identifier: int) -> Document:
    time = DatetimeMS(rng.choices([0, FUTURE_MS], [1, 9])[0] + rng.randint(0, 50) * 1000)
    return {"_id": identifier, "at": time, "m": {"site": rng.choice("ab"), "id": rng.randint(0, 3)}, "v": data.number(rng)}


@dataclass(frozen=True)
class Collection:
    name: str
    options: Document = field(default_factory=dict)
    indexes: list[Document] = field(default_factory=list)
    document: Callable[[Random, int], Document] = data.document
    level: int = 0
    # Filters and hints for indexes that cannot be scanned as a whole.
    queries: list[Document] = field(default_factory=list)
    search_indexes: list[Document] = field(default_factory=list)
    pipelines: list[list[Document]] = field(default_factory=list)


def _indexes(*sets: str) -> list[Document]:
    return [index | {"name": f"{name}_{index['name']}"} for name in sets for index in indexes.specifications(name)]


def _index(key: Document, **options: Any) -> Document:
    return {"key": key, "name": "_".join(key), **options}


_CLUSTERED = {"clusteredIndex": {"key": {"_id": 1}, "unique": True}}
_IMAGES = {"changeStreamPreAndPostImages": {"enabled": True}}
_SCHEMA = {"required": ["g"], "properties": {"g": {"bsonType": "number"}, "s": {"pattern": "^[a-zA-Z ]*$"}, "l": {"maxItems": 3}}}
_COUNTED = {"autoIncrement": {"field": "number", "start": 1000, "step": 3}, "timestamps": True, "required": ["g"]}
_NEAR = {"$near": {"$geometry": {"type": "Point", "coordinates": [10, 20]}}}
_VECTOR_FIELDS = [{"type": "vector", "path": "vector", "numDimensions": 4, "similarity": "euclidean"}, {"type": "filter", "path": "g"}]
_SEARCH_INDEXES: list[Document] = [
    {"name": "default", "definition": {"mappings": {"dynamic": True}}},
    {"name": "prefixes", "definition": {"mappings": {"fields": {"s": {"type": "autocomplete"}}}}},
    {"name": "vectors", "type": "vectorSearch", "definition": {"fields": _VECTOR_FIELDS}},
]
_NEAREST = {"index": "vectors", "path": "vector", "queryVector": [1, 0, -1, 2], "numCandidates": 500, "limit": 5}
_IDS: list[Document] = [{"$project": {"_id": 1}}, {"$sort": {"_id": 1}}]
_SEARCHES: list[list[Document]] = [
    [{"$listSearchIndexes": {}}, {"$project": {"name": 1, "type": 1, "latestDefinition": 1}}],
    [{"$search": {"text": {"query": "dogs running", "path": "s"}}}, *_IDS],
    [{"$search": {"index": "prefixes", "autocomplete": {"query": "run", "path": "s"}}}, *_IDS],
    [{"$vectorSearch": _NEAREST}, *_IDS],
    [{"$vectorSearch": _NEAREST | {"filter": {"g": 1}}}, *_IDS],
]
_HTML = {"name": "html", "charFilters": [{"type": "htmlStrip"}], "tokenizer": {"type": "standard"}}
_PAGES_INDEX = {
    "analyzer": "html",
    "analyzers": [_HTML | {"tokenFilters": [{"type": "icuFolding"}]}],
    "mappings": {"dynamic": True},
    "synonyms": [{"name": "similar", "analyzer": "html", "source": {"collection": "synonyms"}}],
}
_PAGE_SEARCHES: list[list[Document]] = [
    [{"$search": {"text": {"query": "cafe", "path": "s"}}}, *_IDS],
    [{"$search": {"text": {"query": "hounds", "path": "s", "synonyms": "similar"}}}, *_IDS],
    [{"$search": {"range": {"path": "g", "gte": 1}}}, *_IDS],
]

# Takes generated statements on each document in turn.
CASES = Collection("cases")
SERIES = Collection(
    "series",
    {"timeseries": {"timeField": "at", "metaField": "m"}, "expireAfterSeconds": 3600},
    [_index({"m.id": 1, "v": -1})],
    _measurement,
    LAYOUTS,
    pipelines=[[{"$group": {"_id": "$m.id", "count": {"$sum": 1}, "most": {"$max": "$w"}}}, {"$sort": {"_id": 1}}]],
)
EXPIRING = Collection("expiring", {}, [_index({"expires": 1}, expireAfterSeconds=3600)], _expiring)
# These take any generated write.
GENERAL = [
    Collection("indexed", {}, _indexes("single", "dotted", "partial"), queries=[
        {"filter": {"n": {"$gt": 0}}, "hint": "partial_index0"},
    ]),
    Collection("compound", {}, _indexes("compound", "siblings", "sparse", "hashed")),
    Collection("unique", {}, [*_indexes("unique"), _index({"g": 1, "s": 1}, unique=True, partialFilterExpression={"n": {"$gt": 1}})]),
    Collection("wildcard", {}, _indexes("wildcard"), queries=[{"filter": {"d.x": {"$gte": 0}}, "hint": "wildcard_index0"}]),
    Collection("collated", {"collation": {"locale": "de", "strength": 2}}, [_index({"s": 1}), _index({"a": -1})], _named),
    Collection("text", {}, [_index({"s": "text", "a": "text"}, weights={"s": 3})], _text, queries=[
        {"filter": {"$text": {"$search": "run cafe dog"}}, "sort": {"_id": 1}},
    ]),
    Collection("validated", {"validator": {"$jsonSchema": _SCHEMA}}),
    Collection("moderate", {"validator": {"$expr": {"$lt": ["$g", 2]}}, "validationLevel": "moderate"}),
    Collection("counted", {"cstore": _COUNTED}),
    Collection("watched", _IMAGES, _indexes("ordering"), level=TRANSACTIONS),
    Collection("clustered", _CLUSTERED | _IMAGES, _indexes("single", "unique"), level=LAYOUTS),
    Collection("compound_wildcard", {}, _indexes("wildcard_prefix"), level=LAYOUTS),
    Collection("capped_count", {"capped": True, "size": 1 << 20, "max": 15}, _indexes("single"), level=LAYOUTS),
    Collection("capped_size", {"capped": True, "size": 4096}, level=LAYOUTS),
    Collection("places", {}, [_index({"p": "2d", "n": 1}), _index({"g": 1, "shape": "2dsphere"})], _place, LAYOUTS, [
        {"filter": {"p": {"$near": [1, 2]}}},
        {"filter": {"g": 1, "shape": _NEAR}},
    ]),
    Collection("long_keys", {}, [_index({"s": 1}, unique=True), _index({"l": -1, "g": 1})], _long_keys, LAYOUTS),
    Collection("long_keys_clustered", _CLUSTERED, [_index({"s": 1})], _long_keys, LAYOUTS),
    Collection("articles", document=_article, level=SEARCH, search_indexes=_SEARCH_INDEXES, pipelines=_SEARCHES),
    Collection("danish", {"collation": {"locale": "da", "caseFirst": "off"}}, [_index({"s": 1})], _named, SEARCH),
    Collection("latvian", {"collation": {"locale": "lv"}}, [_index({"s": 1})], _named, DELTAS),
    Collection("logged", {"validator": {"$jsonSchema": _SCHEMA}, "validationAction": "errorAndLog"}, level=DELTAS),
    Collection("covering", {}, [_index({"n": 1, "g": 1})], level=DELTAS, pipelines=[
        [{"$match": {"n": {"$gte": 0}}}, {"$sort": {"n": 1, "g": 1}}, {"$project": {"_id": 0, "n": 1, "g": 1}}],
    ]),
]
SYNONYMS = Collection("synonyms", document=_synonyms, level=DELTAS)
PAGES = Collection("pages", document=_page, level=DELTAS, search_indexes=[{"definition": _PAGES_INDEX}], pipelines=_PAGE_SEARCHES)
ALL = [CASES, SERIES, EXPIRING, SYNONYMS, PAGES, *GENERAL]
