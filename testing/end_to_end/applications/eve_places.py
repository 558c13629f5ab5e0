"""Eve's REST API with GeoJSON fields under `2dsphere` indexes and legacy pairs under a `2d` index."""

import json
import sys
from typing import Any

from eve import Eve

PLACES = {
    "Paris": [2.3522, 48.8566],
    "Suva": [178.4419, -18.1416],
    "Berlin": [13.405, 52.52],
    "London": [-0.1276, 51.5072],
    "Apia": [-171.7514, -13.8507],
    "Potsdam": [13.0645, 52.3906],
    "Longyearbyen": [15.6267, 78.2232],
    "Hamburg": [9.9937, 53.5511],
}
NAME = {"name": {"type": "string"}}
PLACE = {**NAME, "location": {"type": "point"}, "pair": {"type": "list"}}
DOMAIN = {
    "places": {"schema": PLACE, "mongo_indexes": {"sphere": [("location", "2dsphere")], "flat": [("pair", "2d")]}},
    # Eve counts the matches for pagination, and a count cannot contain `$near`.
    "nearby": {"schema": PLACE, "datasource": {"source": "places"}, "optimize_pagination_for_speed": True},
    "regions": {"schema": {**NAME, "area": {"type": "polygon"}}, "mongo_indexes": {"sphere": [("area", "2dsphere")]}},
}
client = Eve(
    settings={"MONGO_URI": sys.argv[1], "DOMAIN": DOMAIN, "RESOURCE_METHODS": ["GET", "POST"], "ITEM_METHODS": ["GET", "PATCH"]}
).test_client()


def point(coordinates: list[float]) -> dict[str, Any]:
    return {"type": "Point", "coordinates": coordinates}


def rectangle(west: float, south: float, east: float, north: float) -> dict[str, Any]:
    return {"type": "Polygon", "coordinates": [[[west, south], [east, south], [east, north], [west, north], [west, south]]]}


def post(label: str, resource: str, body: object) -> Any:
    response = client.post(f"/{resource}", json=body)
    print(label, response.status_code)
    return response.json


def get(label: str, resource: str, where: object, **parameters: object) -> None:
    response = client.get(f"/{resource}", query_string={"where": json.dumps(where), **parameters})
    body = response.json or {}
    print(label, response.status_code, [it["name"] for it in body.get("_items", [])], body.get("_meta", {}).get("total"))


def query_places() -> None:
    places = [{"name": name, "location": point(pair), "pair": pair} for name, pair in PLACES.items()]
    paris = post("insert places", "places", places)["_items"][0]
    post("latitude out of range", "places", {"name": "Nowhere", "location": point([0, 95])})
    get("unsorted", "places", {})
    here = {"$geometry": point([13.0, 52.0])}
    get("near", "nearby", {"location": {"$near": here}})
    get("near, page 2", "nearby", {"location": {"$near": here}}, max_results=3, page=2)
    get("near, ring", "nearby", {"location": {"$nearSphere": {**here, "$minDistance": 50_000, "$maxDistance": 900_000}}})
    get("near, filtered", "nearby", {"location": {"$near": here}, "name": {"$gte": "L"}})
    get("near, counted", "places", {"location": {"$near": here}})
    get("near the antimeridian", "nearby", {"location": {"$near": {"$geometry": point([-179, -16]), "$maxDistance": 2e6}}})
    get("near a pair", "nearby", {"pair": {"$near": [13, 52], "$maxDistance": 12}})
    # Without a sort, the order of these matches would depend on the cells of the index.
    for label, field, shape in (
        ("polygon", "location", {"$geometry": rectangle(5, 47, 15, 55)}),
        ("polygon across the antimeridian", "location", {"$geometry": rectangle(170, -25, -165, -5)}),
        ("spherical cap", "location", {"$centerSphere": [[0, 90], 0.66]}),
        ("box", "pair", {"$box": [[-1, 48], [10, 54]]}),
        ("circle", "pair", {"$center": [[13, 52], 4]}),
        ("unclosed ring", "location", {"$geometry": {"type": "Polygon", "coordinates": [[[0, 0], [1, 0], [1, 1], [0, 1]]]}}),
    ):
        get(f"within {label}", "places", {field: {"$geoWithin": shape}}, sort="name")
    moved = client.patch(f"/places/{paris['_id']}", json={"location": point([13.0, 52.01])}, headers={"If-Match": paris["_etag"]})
    print("move", moved.status_code)
    get("near, after the move", "nearby", {"location": {"$near": here}}, max_results=3)


def query_regions() -> None:
    areas = {"Germany": rectangle(6, 47, 15, 55), "Brandenburg": rectangle(11, 51, 14, 53), "France": rectangle(-5, 42, 8, 51)}
    post("insert regions", "regions", [{"name": name, "area": area} for name, area in areas.items()])
    crossed = {"type": "Polygon", "coordinates": [[[0, 0], [2, 2], [2, 0], [0, 2], [0, 0]]]}
    post("self-intersecting polygon", "regions", {"name": "Crossed", "area": crossed})
    line = {"type": "LineString", "coordinates": [PLACES["Paris"], PLACES["Hamburg"]]}
    for shape in (point(PLACES["Berlin"]), line, rectangle(-10, 40, 0, 45)):
        get(f"intersects {shape['type']}", "regions", {"area": {"$geoIntersects": {"$geometry": shape}}}, sort="name")
    get("regions within", "regions", {"area": {"$geoWithin": {"$geometry": rectangle(5, 45, 16, 56)}}}, sort="name")


if __name__ == "__main__":
    query_places()
    query_regions()
