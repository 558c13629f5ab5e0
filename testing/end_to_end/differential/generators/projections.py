"""Projections and sort orders."""

from random import Random
from typing import Any

from generators import data, filters
from generators.data import chance, one_of
from generators.expressions import total_expression
from values import Document


def _paths(rng: Random) -> list[str]:
    """Paths that rarely collide."""
    paths: list[str] = []
    for path in data.several(rng, 1, 3, lambda _: data.path(rng, positions=chance(rng, 0.3))):
        if chance(rng, 0.05) or not any(path.startswith(it) or it.startswith(path) for it in paths):
            paths.append(path)
    return paths


def _nested(rng: Random, fields: Document) -> Document:
    """Sometimes spells `{"a.x": 1}` as `{a: {x: 1}}`."""
    result: Document = {}
    for path, member in fields.items():
        head, _, rest = path.partition(".")
        result |= {head: {rest: member}} if rest and "." not in rest and chance(rng, 0.2) else {path: member}
    return result


def computed_fields(rng: Random) -> Document:
    return _nested(rng, {rng.choice([path, path, "z", "z.x"]): total_expression(rng) for path in _paths(rng)})


def stage_projection(rng: Random) -> Document:
    flag: Any = rng.choice([1, 1, True, 0, 0])
    fields = _nested(rng, {path: total_expression(rng) if flag and chance(rng, 0.25) else flag for path in _paths(rng)})
    return fields | data.optional(rng, 0.25, _id=rng.choice([0, 0, 1]))


def find_projection(rng: Random) -> Document:
    fields = stage_projection(rng) if chance(rng, 0.8) else {}
    if not fields or chance(rng, 0.25):
        fields |= one_of(
            rng,
            lambda: {data.path(rng, positions=False): {"$slice": rng.randint(-2, 2)}},
            lambda: {data.path(rng, positions=False): {"$slice": [rng.randint(-3, 3), rng.randint(1, 2)]}},
            lambda: {rng.choice(["a", "l"]): {"$elemMatch": filters.operators(rng, 1)}},
            lambda: {rng.choice(["a", "d"]): {"$elemMatch": {"x": filters.condition(rng, 1)}}},
        )
    return fields


def sort_order(rng: Random) -> Document:
    # Two arbitrary paths usually lead through parallel arrays, which is an error.
    second = data.path(rng) if chance(rng, 0.2) else rng.choice(["n", "s", "g"])
    paths = rng.choice([[data.path(rng)]] * 6 + [[data.path(rng), second], [second, data.path(rng)], ["d.x", "d.y"]])
    return {path: rng.choice([1, -1]) for path in paths}
