"""Update statements: operators, pipelines and replacements."""

from random import Random
from typing import Any

from bson import Int64

from generators import data, filters, projections
from generators.data import chance, one_of, optional, several
from values import Document

_ARRAYS = ["l", "l", "d", "a", "o.l", "d.0.l", "z"]
_NUMBERS = ["n", "n", "g", "o.x", "l.0", "d.0.x", "z", "z.x"]
_ANYWHERE = ["z", "c", "z.x", "o.z", "o.c", "l.5", "l.10", "o", "d.1.z", "o.2", "o.10"]


def _push(rng: Random) -> Any:
    if chance(rng, 0.4):
        return data.value(rng)
    modifiers = {"$position": rng.randint(-2, 3), "$slice": rng.randint(-3, 3), "$sort": rng.choice([1, -1, {"x": 1}, {"y": -1}])}
    return {"$each": several(rng, 0, 3, data.value), **optional(rng, 0.35, **modifiers)}


def _operator(rng: Random) -> tuple[str, Any, list[str]]:
    """An operator, its operand, and paths at which it usually succeeds."""
    return one_of(
        rng,
        lambda: ("$set", data.value(rng), _ANYWHERE),
        lambda: (rng.choice(["$set", "$setOnInsert"]), data.subdocument(rng), _ANYWHERE),
        lambda: ("$unset", "", data.DOTTED + data.POSITIONAL),
        lambda: (rng.choice(["$inc", "$mul"]), data.number(rng), _NUMBERS),
        lambda: (rng.choice(["$min", "$max"]), data.value(rng, 1), _NUMBERS),
        lambda: ("$rename", rng.choice([*_ANYWHERE, "b", "n"]), data.FIELDS),
        lambda: ("$bit", {rng.choice(["and", "or", "xor"]): rng.choice([1, 6, Int64(3)])}, _NUMBERS[2:]),
        lambda: ("$push", _push(rng), _ARRAYS),
        lambda: ("$addToSet", rng.choice([data.value(rng, 1), {"$each": several(rng, 0, 3, data.scalar)}]), _ARRAYS),
        lambda: ("$pop", rng.choice([1, -1]), _ARRAYS),
        lambda: ("$pull", rng.choice([filters.condition(rng, 1), {"x": filters.condition(rng, 1)}]), _ARRAYS),
        lambda: ("$pullAll", several(rng, 0, 3, data.scalar), _ARRAYS),
    )


def _operators(rng: Random) -> Document:
    update: Document = {}
    for name, operand, paths in several(rng, 1, rng.choice([1, 3]), _operator):
        update.setdefault(name, {})[rng.choice(paths) if chance(rng, 0.7) else data.path(rng)] = operand
    return update


def _positional(rng: Random) -> Document:
    array = rng.choice(["l", "d", "d", "a", "o.l"])
    name, operand, _ = _operator(rng)
    position = rng.choice(["$", "$[]", "$[e]"])
    suffix = rng.choice(["", ".x", ".x", ".z", ".l", ".l.$[]"]) if array in ("d", "a") else ""
    statement: Document = {"q": filters.array_query(rng, array) if position == "$" else {}}
    statement["u"] = {name: {f"{array}.{position}{suffix}": operand}}
    if position == "$[e]":
        statement["arrayFilters"] = [{"e.x" if suffix else "e": filters.condition(rng, 1)}]
    return statement


def _stage(rng: Random) -> Document:
    return one_of(
        rng,
        lambda: {"$set": projections.computed_fields(rng)},
        lambda: {"$set": {rng.choice(["l", "d"]): {"$slice": [{"$ifNull": ["$l", []]}, rng.randint(-2, 2)]}}},
        lambda: {"$unset": data.path(rng, positions=False)},
        lambda: {"$project": projections.stage_projection(rng)},
        lambda: {"$replaceWith": {"$mergeObjects": rng.sample(["$$ROOT", "$o", {"z": "$a"}], 2)}},
    )


def statement(rng: Random) -> Document:
    """An element of the `updates` of an update command, without `multi`."""
    if chance(rng, 0.25):
        return _positional(rng)
    replacement = optional(rng, 0.5, a=data.value(rng), n=data.number(rng)) | optional(rng, 0.1, _id=data.small(rng))
    update = rng.choices([_operators(rng), several(rng, 1, 2, _stage), replacement], [75, 18, 7])[0]
    if chance(rng, 0.2):
        return {"q": filters.query(rng, 1) | optional(rng, 0.4, _id=9), "u": update, "upsert": True}
    return {"q": filters.broad_query(rng) if chance(rng, 0.3) else {}, "u": update}
