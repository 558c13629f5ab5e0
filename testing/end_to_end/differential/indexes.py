"""Named index sets. Each gets one collection for the whole run, because creating collections is slow."""

from random import Random

from values import Document

NONE = "none"
UNIQUE = "unique"
CASE_INSENSITIVE = {"locale": "en", "strength": 2}

_SETS: dict[str, list[Document]] = {
    NONE: [],
    "single": [{"key": {"a": 1}}, {"key": {"b": -1}}, {"key": {"n": 1}}],
    "dotted": [{"key": {"a.x": 1}}, {"key": {"o.l": 1}}, {"key": {"d.x": -1}}, {"key": {"a.0": 1}}],
    "compound": [{"key": {"g": 1, "a": -1}}, {"key": {"n": 1, "s": 1}}, {"key": {"l": 1, "n": 1}}],
    "siblings": [{"key": {"d.x": 1, "d.y": 1}}, {"key": {"o.x": 1, "o.y": -1}}],
    "ordering": [{"key": {"a": 1, "_id": 1}}, {"key": {"n": -1, "_id": 1}}, {"key": {"d.x": 1, "_id": 1}}],
    "sparse": [{"key": {path: 1}, "sparse": True} for path in ("a", "n", "d.x", "l")],
    "partial": [
        {"key": {"a": 1}, "partialFilterExpression": {"n": {"$gt": 0}}},
        {"key": {"b": 1}, "partialFilterExpression": {"b": {"$exists": True}}},
        {"key": {"l": 1}, "partialFilterExpression": {"l": {"$gte": 2}}},
    ],
    "hashed": [{"key": {"n": "hashed"}}, {"key": {"g": 1, "s": "hashed"}}],
    "wildcard": [{"key": {"$**": 1}}],
    "wildcard_prefix": [{"key": {"g": 1, "$**": 1, "s": -1}, "wildcardProjection": {"g": 0, "s": 0}}, {"key": {"n": -1, "o.$**": 1}}],
    "wildcard_suffix": [{"key": {"$**": 1, "n": 1}, "wildcardProjection": {"a": 1, "d": 1, "l": 1}}],
    "collated": [{"key": {path: 1}, "collation": CASE_INSENSITIVE} for path in ("a", "s")],
    UNIQUE: [{"key": {"a": 1}, "unique": True, "sparse": True}],
}

# These reject documents without valid locations, so `choose` leaves them out.
GEOSPATIAL: dict[str, list[Document]] = {
    "sphere": [{"key": {"p": "2dsphere"}}],
    "sphere_prefix": [{"key": {"g": -1, "p": "2dsphere", "n": 1}}],
    "sphere_array": [{"key": {"d.p": "2dsphere", "g": 1}}],
    "plane": [{"key": {"p": "2d", "n": 1}}],
    "plane_coarse": [{"key": {"p": "2d"}, "bits": 4, "min": -200, "max": 300}],
}


def specifications(name: str) -> list[Document]:
    return [{**index, "name": f"index{position}"} for position, index in enumerate((_SETS | GEOSPATIAL)[name])]


def choose(rng: Random) -> str:
    """An index set that rejects none of the generated documents."""
    return rng.choice([name for name in _SETS if name not in (NONE, UNIQUE)])
