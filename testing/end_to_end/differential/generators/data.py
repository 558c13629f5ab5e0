"""Values, documents and paths. The domains are small, so that predicates match and keys collide.

Fields: `a` and `b` hold anything, `n` a number, `s` a string, `t` a date, `g` a group key, `l` an array of scalars, `o` a
document and `d` an array of documents. Any of them can be null or missing.
"""

import math
from collections.abc import Callable
from random import Random
from typing import Any, TypeVar

from bson import Binary, Decimal128, Int64, MaxKey, MinKey, Timestamp
from bson.datetime_ms import DatetimeMS

from values import OBJECT_IDS, Document

T = TypeVar("T")

_EDGE_NUMBERS: list[Any] = [
    *(2**31 - 1, -(2**31), 100, 255, Int64(2**31), Int64(2**53 + 1), Int64(2**63 - 1), Int64(-(2**63))),
    *(-0.0, 0.1, 2.5, -1.5, 1e-7, 2.0**53, 1e19, 1234.5678, math.nan, math.inf, -math.inf),
    *map(Decimal128, ("0.1", "2.50", "-0", "1.0", "-1.5", "1E+3", "NaN", "Infinity", "12345678901234567890.123")),
]
_STRINGS = ["", "a", "A", "ab", "b", "B", "abc", "a b", " a,b ", "é", "日本", "1", "10", "2.5"]
_DATES = [0, -1, 951_782_400_000, 1_609_459_199_999, 1_616_893_200_000, 1_706_704_496_789]
_RARE: list[Any] = [*OBJECT_IDS, Timestamp(1, 2), Binary(b"\x05"), Binary(b"\x01\x02", 128), MinKey(), MaxKey()]

FIELDS = ["a", "b", "n", "s", "g", "l", "o", "d"]
DOTTED = ["a.x", "a.y", "a.x.y", "b.x", "o.x", "o.y", "o.l", "d.x", "d.y", "d.l"]
POSITIONAL = ["a.0", "a.1", "a.0.x", "a.x.0", "l.0", "l.2", "d.0", "d.1.x", "d.l.0", "o.l.1"]


def chance(rng: Random, probability: float) -> bool:
    return rng.random() < probability


def one_of(rng: Random, *makers: Callable[[], T]) -> T:
    return rng.choice(makers)()


def several(rng: Random, least: int, most: int, make: Callable[[Random], T]) -> list[T]:
    return [make(rng) for _ in range(rng.randint(least, most))]


def optional(rng: Random, probability: float, **fields: Any) -> Document:
    """Each of the fields with the given probability."""
    return {name: value for name, value in fields.items() if chance(rng, probability)}


def small(rng: Random) -> int:
    return rng.randint(-1, 4)


def number(rng: Random) -> Any:
    if chance(rng, 0.15):
        return rng.choice(_EDGE_NUMBERS)
    value = small(rng)
    return rng.choice([value, value, value, Int64(value), float(value), value + 0.5, Decimal128(str(value))])


def string(rng: Random) -> str:
    return rng.choice(_STRINGS)


def date(rng: Random) -> DatetimeMS:
    return DatetimeMS(rng.choice(_DATES))


def scalar(rng: Random) -> Any:
    makers: list[Callable[[Random], Any]] = [
        *(number, string, date),
        *(lambda _: None, lambda _: chance(rng, 0.5), lambda _: rng.choice(_RARE)),
    ]
    return rng.choices(makers, [55, 20, 3, 13, 5, 4])[0](rng)


def value(rng: Random, depth: int = 2) -> Any:
    if depth == 0 or chance(rng, 0.5):
        return scalar(rng)
    if chance(rng, 0.55):
        return several(rng, 0, 3, lambda _: value(rng, depth - 1))
    return {name: value(rng, depth - 1) for name in rng.sample(["x", "y"], rng.randint(0, 2))}


def _scalars(rng: Random) -> list[Any]:
    return several(rng, 0, 4, rng.choice([small, number, scalar]))


def subdocument(rng: Random) -> Document:
    return optional(rng, 0.8, x=one_of(rng, lambda: small(rng), lambda: value(rng, 1)), y=scalar(rng), l=_scalars(rng))


def document(rng: Random, identifier: int) -> Document:
    fields = optional(
        rng,
        0.85,
        a=value(rng, 3),
        b=value(rng),
        n=number(rng),
        s=string(rng),
        t=date(rng),
        g=rng.randint(0, 2),
        l=_scalars(rng),
        o=subdocument(rng),
        d=several(rng, 0, 3, lambda _: subdocument(rng) if chance(rng, 0.9) else value(rng)),
    )
    return {"_id": identifier, **{name: None if chance(rng, 0.04) else member for name, member in fields.items()}}


def documents(rng: Random, count: int) -> list[Document]:
    """In random order, so that insertion order differs from `_id` order."""
    identifiers = rng.sample(range(2 * count), count)
    by_id = {identifier: document(rng, identifier) for identifier in sorted(identifiers)}
    return [by_id[identifier] for identifier in identifiers]


def path(rng: Random, positions: bool = True) -> str:
    return rng.choice(rng.choices([["a"], FIELDS, DOTTED, POSITIONAL], [10, 45, 33, 12 if positions else 0])[0])
