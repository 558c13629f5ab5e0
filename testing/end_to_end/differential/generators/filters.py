"""Query filters."""

from random import Random
from typing import Any

from bson import Regex

from generators import data
from generators.data import chance, one_of, several
from values import Document

_COMPARISONS = ["$eq", "$ne", "$gt", "$gte", "$lt", "$lte"]
_TYPES: list[Any] = ["number", "int", "long", "double", "decimal", "string", "array", "object", "null", "bool", "date", 16]


def _operand(rng: Random) -> Any:
    return one_of(rng, lambda: data.small(rng), lambda: data.scalar(rng), lambda: data.value(rng))


def _regex(rng: Random) -> Regex[str]:
    return Regex(rng.choice(["^a", "b$", "^ab?", "a|1", "^$", ".", "^A", r"\d", "^a.*c"]), rng.choice(["", "", "i", "m"]))


def _members(rng: Random) -> list[Any]:
    return several(rng, 0, 3, lambda _: _regex(rng) if chance(rng, 0.07) else _operand(rng))


def _element_match(rng: Random, depth: int) -> Document:
    if chance(rng, 0.45):
        return {"$elemMatch": operators(rng, depth)}
    fields = {name: condition(rng, depth) for name in rng.sample(["x", "y", "l", "x.y", "0"], rng.randint(0, 2))}
    return {"$elemMatch": {"$or": [fields, {"y": condition(rng, depth)}]} if chance(rng, 0.1) else fields}


def _operator(rng: Random, depth: int) -> Document:
    if chance(rng, 0.45):
        return {rng.choice(_COMPARISONS): _operand(rng)}
    if depth > 0 and chance(rng, 0.35):
        return one_of(
            rng,
            lambda: _element_match(rng, depth - 1),
            lambda: _element_match(rng, depth - 1),
            lambda: {"$not": _regex(rng) if chance(rng, 0.1) else operators(rng, depth - 1)},
            lambda: {"$all": several(rng, 1, 2, lambda _: _element_match(rng, depth - 1))},
        )
    bits = rng.choice(["$bitsAllSet", "$bitsAllClear", "$bitsAnySet", "$bitsAnyClear"])
    return one_of(
        rng,
        lambda: {"$in": _members(rng)},
        lambda: {rng.choice(["$in", "$nin", "$all"]): _members(rng)},
        lambda: {"$exists": chance(rng, 0.5)},
        lambda: {"$type": rng.choice(_TYPES) if chance(rng, 0.8) else rng.sample(_TYPES, 2)},
        lambda: {"$size": rng.randint(0, 3)},
        lambda: {"$regex": _regex(rng)},
        lambda: rng.choice([{"$mod": [rng.choice([2, 3, -2, 2.5]), rng.randint(-1, 1)]}, {bits: rng.choice([0, 1, 6, [0, 63]])}]),
    )


def operators(rng: Random, depth: int = 2) -> Document:
    return _operator(rng, depth) | (_operator(rng, depth) if chance(rng, 0.25) else {})


def condition(rng: Random, depth: int = 2) -> Any:
    if chance(rng, 0.25):
        return _regex(rng) if chance(rng, 0.1) else _operand(rng)
    return operators(rng, depth)


def _schema(rng: Random, depth: int) -> Document:
    keywords: list[Document] = [
        {"bsonType": rng.choice(_TYPES[:-1])},
        {rng.choice(["minimum", "maximum"]): data.small(rng)},
        {rng.choice(["minItems", "maxItems", "minLength", "maxLength", "minProperties"]): rng.randint(0, 3)},
        {"enum": [_operand(rng)]},
        {"required": [rng.choice(["x", "y"])]},
        {"uniqueItems": True},
    ]
    if depth > 0:
        keywords += [
            {rng.choice(["items", "not"]): _schema(rng, depth - 1)},
            {rng.choice(["anyOf", "oneOf", "allOf"]): [_schema(rng, depth - 1), _schema(rng, 0)]},
            {"properties": {"x": _schema(rng, depth - 1)}, "additionalProperties": chance(rng, 0.5)},
        ]
    return rng.choice(keywords) | rng.choice(keywords)


def query(rng: Random, depth: int = 2) -> Document:
    if depth > 0 and chance(rng, 0.25):
        branches = {rng.choice(["$and", "$or", "$or", "$nor"]): several(rng, 1, 3, lambda _: query(rng, depth - 1))}
        return branches | (query(rng, 0) if chance(rng, 0.3) else {})
    if chance(rng, 0.06):
        other = one_of(rng, lambda: {"$literal": _operand(rng)}, lambda: "$" + data.path(rng))
        return {"$expr": {rng.choice(_COMPARISONS): ["$" + data.path(rng), other]}}
    if chance(rng, 0.03):
        return {"$jsonSchema": {"properties": {rng.choice(data.FIELDS): _schema(rng, 2)}}}
    return {data.path(rng): condition(rng) for _ in range(rng.choice([1, 1, 1, 2]))}


def broad_query(rng: Random) -> Document:
    """A filter that usually matches, for cases that test something else."""
    return one_of(
        rng,
        lambda: {},
        lambda: {rng.choice(["n", "g", "a", "l", "d.x"]): {rng.choice(["$gte", "$lte", "$ne"]): rng.randint(0, 2)}},
        lambda: query(rng, 1),
    )


def array_query(rng: Random, array: str) -> Document:
    """A filter that selects an element of the array, for positional operators."""
    bound = {rng.choice(["$gte", "$lte", "$gt"]): rng.randint(0, 3)} if chance(rng, 0.7) else condition(rng, 1)
    inner = rng.choice(["x", "y", "l"])
    if array in ("d", "a") and chance(rng, 0.7):
        return rng.choice([{f"{array}.{inner}": bound}, {array: {"$elemMatch": {inner: bound}}}])
    return {array: {"$elemMatch": bound} if chance(rng, 0.3) and isinstance(bound, dict) else bound}
