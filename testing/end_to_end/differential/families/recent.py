"""The expressions, accumulators and window functions of MongoDB 8.1 to 8.3, whose oracle is MongoDB 8.3."""

from collections.abc import Iterator
from dataclasses import replace
from random import Random
from typing import Any

from bson import Binary, Regex

import indexes
from case import Case
from families import aggregations
from generators import data
from generators.expressions import ANY, ARRAY, INTEGER, NUMBER, OBJECT, STRING, fill
from generators.pipelines import SET_FIELD
from values import Document

_PATTERN = tuple(Regex(*it) for it in (("a", "i"), ("(a)(b)?", ""), (r"\s*,", ""), ("", ""), ("b*", ""), ("(?<=a).", ""), ("$", "")))
_BINARY = tuple(Binary(bytes(range(250 - size, 250)), 128) for size in (0, 1, 2, 3, 4, 8))
_PACKED = tuple(Binary(bytes.fromhex(it), 9) for it in ("0300ff02", "100680", "27000000c03f000000c0"))
_VECTOR = ([NUMBER, INTEGER], [INTEGER, 0.5], [True, 0], _PACKED)
_BASE = (2, 8, 10, 16, None)
_ORDER = ("little", "big", None)
# Which of several equal members is selected is unspecified.
_DISTINCT = {"$map": {"input": ARRAY, "in": {"x": "$$this", "at": "$$IDX"}}}
_RANKING = {"input": _DISTINCT, "sortBy": (1, -1, {"x": 1, "at": -1}, {"x.y": -1, "at": 1})}
_FOLD = {"input": ARRAY, "initialValue": []}

# In the notation of `generators.expressions`.
_TEMPLATES: list[tuple[str, Any]] = [
    ("$map", {"input": ARRAY, "in": ["$$IDX", {"$map": {"input": ARRAY, "arrayIndexAs": "i", "in": ["$$IDX", "$$i", "$$this"]}}]}),
    ("$filter", {"input": ARRAY, "cond": {"$gte": ["$$IDX", INTEGER]}, "limit": (None, 1)}),
    ("$reduce", _FOLD | {"in": {"$concatArrays": ["$$value", ["$$IDX", "$$this"]]}}),
    ("$reduce", _FOLD | {"as": "m", "valueAs": "v", "arrayIndexAs": "i", "in": ["$$v", "$$m", "$$i"]}),
    ("$top $bottom", _RANKING),
    ("$topN $bottomN", _RANKING | {"n": INTEGER}),
    ("$sigmoid", INTEGER),
    ("$subtype", [(_BINARY, _PACKED, ANY)]),
    ("$hash $hexHash", {"input": (STRING, _BINARY), "algorithm": ("md5", "sha256", "xxh64")}),
    ("$similarityCosine $similarityDotProduct $similarityEuclidean", {"vectors": [_VECTOR, _VECTOR], "score": (True, False)}),
    ("$split", [STRING, _PATTERN]),
    ("$replaceOne $replaceAll", {"input": STRING, "find": (_PATTERN, {"$cond": ["$g", _PATTERN, "a"]}), "replacement": STRING}),
    ("$toString", [(ANY, "$$ROOT")]),
    ("$toArray", [({"$toString": [ARRAY]}, _PACKED)]),
    ("$toObject", [({"$toString": [OBJECT]}, STRING)]),
    ("$serializeEJSON", {"input": (ANY, "$$ROOT"), "relaxed": (True, False)}),
    ("$deserializeEJSON", {"input": (ANY, {"$serializeEJSON": {"input": "$$ROOT", "relaxed": (True, False)}}), "onError": "error"}),
    ("$convert", {"input": (NUMBER, STRING), "to": ("string", "int", "long", "double", "decimal"), "base": _BASE, "onError": "error"}),
    ("$convert", {"input": (NUMBER, ARRAY), "to": "binData", "byteOrder": _ORDER, "onError": "error"}),
    ("$convert", {"input": (_BINARY, _PACKED), "to": ("int", "long", "double", "array"), "byteOrder": _ORDER}),
]
_MEMBERS = ("$l", "$d.x", "$o.l", {"$ifNull": ["$l", [ANY]]})


def _generate_expressions(rng: Random) -> Iterator[Case]:
    documents = data.documents(rng, 2)
    for operators, operands in 3 * _TEMPLATES:
        yield Case(documents, indexes.NONE, {"expression": {rng.choice(operators.split()): fill(rng, operands, 0)}})


def _stage(rng: Random) -> list[Document]:
    name, function = rng.choice([("z", {"$concatArrays": _MEMBERS}), (SET_FIELD, {"$setUnion": _MEMBERS})])
    if data.chance(rng, 0.3):
        return [fill(rng, {"$group": {"_id": (None, "$g"), name: function}}, 0)]
    window = {"window": {rng.choice(["documents", "range"]): [("unbounded", -2, 0), ("unbounded", 0, 1)]}}
    number = {"input": ("$_id", {"$ifNull": ["$n", 0]})}
    output = (
        {name: function | window},
        {"z": {"$minMaxScaler": (number, number | {"min": -1, "max": (1, 2.5)})} | window},
        {"z": {"$mergeObjects": "$o", "window": {"documents": ["unbounded", (-1, 0, "unbounded")]}}},
    )
    return [fill(rng, {"$setWindowFields": {"partitionBy": (None, "$g"), "sortBy": {"_id": 1}, "output": output}}, 0)]


FAMILIES = [
    replace(aggregations.EXPRESSIONS, name="recent_values", generate=_generate_expressions),
    aggregations.pipeline_family("recent_stages", 15, _stage, others=0),
]
