"""`$geoWithin` and `$geoIntersects` on all types of geometry, by scan and by index.

The shapes of a case take their vertices from a few random positions, so they often share vertices and edges, and many are
invalid. A vertex in the middle of an edge is left out: rounding decides its side.
"""

from collections.abc import Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from generators.data import chance
from servers import Failure, Server
from values import Document

Position = list[float]

# The poles, the antimeridian, a corner of S2's cube, and ordinary places.
_CENTERS = [[0.0, 0.0], [180.0, 0.0], [180.0, -40.0], [30.0, 90.0], [-100.0, -90.0], [45.0, 35.26], [13.4, 52.5]]
_SIMPLE = ["Point", "LineString", "Polygon", "MultiPoint", "MultiLineString", "MultiPolygon"]
_KINDS = [*_SIMPLE, "LineString", "Polygon", "Polygon", "GeometryCollection"]
# Never put this inside a GeometryCollection: it crashes MongoDB 8.0.
_STRICT_WINDING = {"type": "name", "properties": {"name": "urn:x-mongodb:crs:strictwinding:EPSG:4326"}}
_MALFORMED: list[Any] = [
    *(None, "x", [], [1], [1, "x"], [200, 0], {}, {"type": "Point"}, {"type": "Circle", "coordinates": [0, 0]}),
    {"type": "Point", "coordinates": [0, 91]},
    {"type": "Point", "coordinates": [0, 0], "crs": _STRICT_WINDING},
    {"type": "LineString", "coordinates": [[1, 1], [1, 1]]},
    {"type": "Polygon", "coordinates": [[[0, 0], [1, 0], [1, 1], [0, 1]]]},
    {"type": "MultiPolygon", "coordinates": []},
]


class _Scene:
    def __init__(self, rng: Random) -> None:
        self.rng, self.spread = rng, rng.choice([0.001, 1, 20, 80])
        center = rng.choice(_CENTERS)
        self.inner = [self._around(center, self.spread / 4) for _ in range(5)]
        self.outer = [self._around(center, self.spread) for _ in range(6)]
        self.center = center

    def _around(self, center: Position, spread: float) -> Position:
        longitude = self.rng.uniform(-180, 180) if abs(center[1]) == 90 else center[0] + self.rng.uniform(-spread, spread)
        latitude = center[1] + self.rng.uniform(-spread, spread)
        return [(longitude + 180) % 360 - 180, max(min(latitude, 180 - latitude), -180 - latitude)]

    def positions(self, count_min: int, count_max: int) -> list[Position]:
        pool = self.rng.choice([self.inner, self.outer, self.inner + self.outer])
        return self.rng.sample(pool, self.rng.randint(count_min, count_max))

    def position(self) -> Position:
        return self.center if chance(self.rng, 0.1) else self.positions(1, 1)[0]

    def rings(self) -> list[list[Position]]:
        rings = [self.positions(3, self.rng.choice([3, 3, 5]))]
        if chance(self.rng, 0.25):
            rings = [self.rng.sample(self.outer, 3), self.rng.sample(self.inner + self.outer[:1], 3)]
        return [[*ring, ring[0]] for ring in rings]

    def geometry(self, kind: str) -> Document:
        if kind == "GeometryCollection":
            return {"type": kind, "geometries": [self.geometry(it) for it in ("Polygon", self.rng.choice(_SIMPLE))]}
        parts: Document = {"Point": self.position, "LineString": lambda: self.positions(2, 4), "Polygon": self.rings}
        part = parts[kind.removeprefix("Multi")]
        return {"type": kind, "coordinates": [part(), part()] if kind.startswith("Multi") else part()}

    def value(self) -> Any:
        choice = self.rng.random()
        if choice < 0.05:
            return self.rng.choice(_MALFORMED)
        if choice < 0.2:
            return self.rng.choice([self.position(), dict(zip("xy", self.position())), self.positions(1, 3)])
        geometry = self.geometry(self.rng.choice(_KINDS))
        return [geometry, self.geometry("Point")] if choice < 0.25 else geometry

    def condition(self) -> Document:
        rng, choice = self.rng, self.rng.random()
        if choice < 0.15:
            disk = [self.position(), self.spread / 2]
            flat: list[Document] = [{"$box": self.positions(2, 2)}, {"$polygon": self.positions(3, 5)}, {"$center": disk}]
            return {"$geoWithin": rng.choice(flat)}
        if choice < 0.25:
            return {"$geoWithin": {"$centerSphere": [self.position(), self.spread * rng.choice([0, 0.005, 0.02, 0.035])]}}
        operator = rng.choice(["$geoWithin", "$geoIntersects"])
        if choice < 0.28:
            return {operator: {"$geometry": rng.choice(_MALFORMED)}}
        if choice < 0.4:
            return {operator: {"$geometry": self.geometry("Polygon") | {"crs": _STRICT_WINDING}}}
        kinds = _KINDS if operator == "$geoIntersects" else ["Polygon", "Polygon", "MultiPolygon", "GeometryCollection"]
        return {operator: {"$geometry": self.geometry(rng.choice(kinds))}}


def _generate(rng: Random) -> Iterator[Case]:
    scene = _Scene(rng)
    documents = [{"_id": number, "p": scene.value()} for number in range(40)]
    pairs = [{"_id": number, "p": rng.choice([scene.position(), scene.positions(1, 3)])} for number in range(10)]
    for _ in range(6):
        condition = scene.condition()
        wrapped = rng.choice([{"$not": condition}, {"$elemMatch": condition}]) if chance(rng, 0.1) else condition
        yield Case(documents, indexes.NONE, {"filter": {"p": wrapped}})
        # Each index also rejects the documents whose location it cannot hold.
        yield Case(documents, "sphere", {"filter": {"p": wrapped}})
        yield Case(pairs, "plane", {"filter": {"p": wrapped}})


def _observe(server: Server, case: Case) -> list[Any]:
    rows = server.rows({"find": case.load(server), "projection": {"_id": 1}, **case.request})
    return [rows if isinstance(rows, Failure) else sorted(row["_id"] for row in rows)]


GEO = Family("geo", _generate, _observe)
