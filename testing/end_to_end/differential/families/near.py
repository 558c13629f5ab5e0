"""`$near`, `$nearSphere`, `$geoNear` and regions on `2dsphere` and `2d` indexes, around poles and the antimeridian too."""

from collections.abc import Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from generators.data import chance, optional
from servers import Failure, Server
from values import Document

_METERS_PER_DEGREE = 111_000
_RADIANS_PER_DEGREE = 0.0175
# Distances to edges are computed by other formulas than MongoDB's.
_SIGNIFICANT_DIGITS = 6


def _position(rng: Random, center: list[float], spread: float) -> list[float]:
    longitude = (center[0] + rng.uniform(-spread, spread) + 180) % 360 - 180
    latitude = center[1] + rng.uniform(-spread, spread)
    # Reflected at the poles, where clamping would give equal distances.
    return [longitude, min(latitude, 180 - latitude) if latitude > 0 else max(latitude, -180 - latitude)]


def _geometry(rng: Random, center: list[float], spread: float, has_shapes: bool) -> Any:
    kind = rng.choice(["pair", "Point", "MultiPoint", "LineString", "Polygon"] if has_shapes else ["pair", "Point"])
    first, second, third = (_position(rng, center, spread) for _ in range(3))
    coordinates = {"Point": first, "Polygon": [[first, second, third, first]]}.get(kind, [first, second])
    return first if kind == "pair" else {"type": kind, "coordinates": coordinates}


def _document(rng: Random, index_set: str, center: list[float], spread: float, is_multikey: bool) -> Document:
    fields = {"g": rng.randint(0, 2), "n": rng.randint(0, 9)}
    if chance(rng, 0.1):
        return fields
    if index_set == "sphere_array":
        return fields | {"d": [{"p": _geometry(rng, center, spread, is_multikey)} for _ in range(rng.randint(1, 3))]}
    if index_set.startswith("sphere"):
        return fields | {"p": _geometry(rng, center, spread, is_multikey)}
    pairs = [_position(rng, center, spread) for _ in range(rng.randint(1, 3))]
    return fields | {"p": pairs if is_multikey else pairs[0]}


def _conditions(rng: Random, index_set: str) -> Document:
    on_group = rng.choice([1, {"$in": [0, 2]}, {"$gte": 1}])
    return optional(rng, 0.95 if index_set == "sphere_prefix" else 0.2, g=on_group) | optional(rng, 0.3, n={"$lt": rng.randint(2, 8)})


def _region(rng: Random, is_plane: bool, center: list[float], spread: float) -> Document:
    first, second, third = (_position(rng, center, spread) for _ in range(3))
    if is_plane:
        shapes = [{"$box": [first, second]}, {"$center": [first, spread / 2]}, {"$polygon": [first, second, third]}]
        return {"$geoWithin": rng.choice(shapes)}
    if chance(rng, 0.3):
        return {"$geoWithin": {"$centerSphere": [first, spread * _RADIANS_PER_DEGREE]}}
    polygon = {"type": "Polygon", "coordinates": [[first, second, third, first]]}
    return {rng.choice(["$geoWithin", "$geoIntersects"]): {"$geometry": polygon}}


def _request(rng: Random, index_set: str, center: list[float], spread: float) -> Document:
    is_plane, path = index_set.startswith("plane"), "d.p" if index_set == "sphere_array" else "p"
    conditions = _conditions(rng, index_set)
    if chance(rng, 0.3):
        return {"filter": {path: _region(rng, is_plane, center, spread)} | conditions, "projection": {"_id": 1}}
    pair, is_legacy = _position(rng, center, spread), is_plane or chance(rng, 0.3)
    # On a `2d` index MongoDB does not search across the antimeridian or a pole.
    is_spherical = not is_plane or (abs(center[0]) + abs(center[1]) < 90 and spread < 10 and chance(rng, 0.5))
    unit = spread * (_METERS_PER_DEGREE if not is_legacy else _RADIANS_PER_DEGREE if is_spherical else 1)
    bounds = optional(rng, 0.3, minDistance=rng.uniform(0, unit), maxDistance=rng.uniform(0, 2 * unit))
    point = pair if is_legacy else {"type": "Point", "coordinates": pair}
    if chance(rng, 0.5):
        stage = {"near": point, "distanceField": "distance", "key": path, "spherical": is_spherical, "query": conditions} | bounds
        return {"stage": stage | optional(rng, 0.3, distanceMultiplier=0.5, includeLocs="location")}
    operator, limits = "$nearSphere" if is_spherical else "$near", {f"${name}": value for name, value in bounds.items()}
    near = {operator: point} | limits if is_legacy else {operator: {"$geometry": point} | limits}
    return {"filter": {path: near} | conditions, "projection": {"distance": {"$meta": "geoNearDistance"}}}


def _generate(rng: Random) -> Iterator[Case]:
    for index_set in indexes.GEOSPATIAL:
        center = rng.choice([[0.0, 0.0], [180.0, 10.0], [30.0, 90.0], [-100.0, -90.0], [45.0, 35.26], [13.4, 52.5]])
        spread, is_multikey = rng.choice([0.01, 1, 30]), chance(rng, 0.5)
        documents = [{"_id": number} | _document(rng, index_set, center, spread, is_multikey) for number in range(rng.choice([10, 80]))]
        for _ in range(6):
            yield Case(documents, index_set, _request(rng, index_set, center, spread))


def _observe(server: Server, case: Case) -> list[Any]:
    if "stage" in case.request:
        rows = server.rows({"aggregate": case.load(server), "pipeline": [{"$geoNear": case.request["stage"]}], "cursor": {}})
    else:
        rows = server.rows({"find": case.load(server), **case.request})
    if isinstance(rows, Failure):
        return [rows]
    distances = [float(f"{row.get('distance', 0):.{_SIGNIFICANT_DIGITS}g}") for row in rows]
    # Several polygons of one document can contain the point, and either is its location.
    found = [[row["_id"], distance, row.get("location") if distance else None] for row, distance in zip(rows, distances)]
    # The order of equal distances is unspecified.
    return [distances, sorted(found, key=lambda row: int(row[0]))]


NEAR = Family("near", _generate, _observe)
