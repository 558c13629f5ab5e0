"""Composes queries from the idioms of applications. Each family is a function of a random source and the data."""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from datasets import CENTS_MAX, MEASUREMENTS, ORDERS, SENSOR_COUNT, STATUSES, USERS, WIDE_FIELD_COUNT, Dataset, Shape, time_of
from filters import order_filter, path_prefix
from harness import Document

Stages = list[Document]


@dataclass(frozen=True)
class Query:
    """A command without its collection. With `view`, it reads a view of the collection that has these stages."""

    name: str
    collection: str
    arguments: Document
    view: Stages = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.name} on {self.collection}{f' through the view {self.view}' if self.view else ''}: {self.arguments}"


def _pipeline(collection: str, *stages: Document) -> Query:
    return Query("aggregate", collection, {"pipeline": [it for it in stages if it != {"$match": {}}]})


def _some(random: Random, *choices: Stages) -> Stages:
    """Up to two of the choices, in any order."""
    return [stage for stages in random.sample(choices, random.randint(0, 2)) for stage in stages]


def _match(random: Random, data: Dataset) -> Document:
    return {"$match": order_filter(random, data)}


def _order(random: Random) -> Document:
    orders: Stages = [{"at": -1}, {"at": -1}, {"_id": 1}, {"cents": -1}, {"user": 1, "at": -1}, {"address.city": 1, "_id": 1}, {"text": 1}]
    return random.choice(orders)


def _projection(random: Random, data: Dataset) -> Document:
    projections: Stages = [{"_id": 1}, {"status": 1, "cents": 1, "at": 1}, {"text": 0, "body": 0}, {"address.city": 1, "items.sku": 1}]
    if data.shape is Shape.WIDE:
        names = [f"field_{it}" for it in random.sample(range(WIDE_FIELD_COUNT), random.choice((3, 20, 100)))]
        projections += [dict.fromkeys(names, 1), dict.fromkeys(names, 1), dict.fromkeys(names, 0)]
    return random.choice(projections)


def _user(random: Random) -> Stages:
    lookups: Stages = [
        {"localField": "user", "foreignField": "_id"},
        {"localField": "user", "foreignField": "_id", "pipeline": [{"$project": {"name": 1}}]},
        {"let": {"user": "$user"}, "pipeline": [{"$match": {"$expr": {"$eq": ["$_id", "$$user"]}}}, {"$limit": 1}]},
    ]
    flattenings: list[Stages] = [[], [{"$unwind": "$buyer"}], [{"$set": {"buyer": {"$first": "$buyer"}}}]]
    return [{"$lookup": {"from": USERS, "as": "buyer", **random.choice(lookups)}}, *random.choice(flattenings)]


def _computed(random: Random) -> Stages:
    table = [{"key": it, "label": it.title()} for it in (*STATUSES, *(f"legacy {it}" for it in range(100)))]
    label = {"$first": {"$filter": {"input": "$$table", "cond": {"$eq": ["$$this.key", "$status"]}}}}
    expressions: list[Any] = [
        {"$divide": ["$cents", 100]},
        {"$sum": "$items.quantity"},
        {"$last": "$items"},
        {"$dateToString": {"date": "$at", "format": "%Y-%m-%d"}},
        {"$let": {"vars": {"table": table}, "in": label}},
    ]
    return [{"$addFields": {"computed": random.choice(expressions)}}]


def _rank(random: Random) -> Stages:
    outputs: Stages = [{"$rank": {}}, {"$sum": "$cents", "window": {"documents": ["unbounded", "current"]}}]
    return [{"$setWindowFields": {"partitionBy": "$user", "sortBy": {"at": -1}, "output": {"rank": random.choice(outputs)}}}]


def find(random: Random, data: Dataset) -> Query:
    options: Document = {"sort": _order(random), "projection": _projection(random, data), "limit": random.choice((1, 20, 1_000))}
    return Query("find", ORDERS, {"filter": order_filter(random, data), **{k: v for k, v in options.items() if random.random() < 0.5}})


def count(random: Random, data: Dataset) -> Query:
    condition = order_filter(random, data)
    unused = _some(random, [{"$project": _projection(random, data)}], [{"$sort": _order(random)}], _computed(random))
    return random.choice(
        (
            Query("count", ORDERS, {"query": condition}),
            Query("distinct", ORDERS, {"key": random.choice(("tenant", "status", "tags", "address.city")), "query": condition}),
            _pipeline(ORDERS, {"$match": condition}, {"$group": {"_id": 1, "n": {"$sum": 1}}}),
            _pipeline(ORDERS, {"$match": condition}, *unused, {"$count": "n"}),
        )
    )


def page(random: Random, data: Dataset) -> Query:
    start = [_match(random, data), *random.choice(([{"$sort": _order(random)}],) * 4 + (_rank(random),))]
    details = _some(random, _user(random), _user(random), _computed(random))
    limit = [*([{"$skip": 40}] if random.random() < 0.3 else []), {"$limit": 20}]
    endings: list[Stages] = [details + limit, limit + details, [{"$facet": {"rows": limit + details, "total": [{"$count": "n"}]}}]]
    return _pipeline(ORDERS, *start, *random.choice(endings))


def dashboard(random: Random, data: Dataset) -> Query:
    keys: list[Any] = [None, "$status", "$user", "$address.city", {"tenant": "$tenant", "status": "$status"}, {"$dayOfYear": "$at"}]
    totals: Stages = [{"$sum": 1}, {"$sum": "$cents"}, {"$avg": "$cents"}, {"$max": "$at"}, {"$addToSet": "$tenant"}]
    output = {f"total_{number}": it for number, it in enumerate(random.sample(totals, 2))}
    groups: list[Stages] = [
        [{"$group": {"_id": random.choice(keys), **output}}],
        [{"$group": {"_id": random.choice(keys), **output}}, {"$sort": {"total_0": -1}}, {"$limit": 10}],
        [{"$bucket": {"groupBy": "$cents", "boundaries": list(range(0, CENTS_MAX, 5_000)), "default": "other", "output": output}}],
        [{"$unwind": "$tags"}, {"$sortByCount": "$tags"}],
    ]
    return _pipeline(ORDERS, _match(random, data), *random.choice(groups))


def report(random: Random, data: Dataset) -> Query:
    kept = {"$first": random.choice(("$$ROOT", "$text", "$body"))}
    bodies: list[Stages] = [
        [{"$unwind": "$items"}, *_computed(random), {"$group": {"_id": "$_id", "kept": kept, "n": {"$sum": "$items.quantity"}}}],
        [{"$sort": {"user": 1, "at": -1}}, {"$group": {"_id": "$user", "kept": kept}}],
        [*_rank(random), {"$match": {"rank": {"$lte": 2}}}],
        [*_user(random), {"$group": {"_id": "$buyer.name", "n": {"$sum": "$cents"}}}],
    ]
    return _pipeline(ORDERS, _match(random, data), *random.choice(bodies))


def export(random: Random, data: Dataset) -> Query:
    stages = _some(random, [{"$sort": _order(random)}], _computed(random), [{"$project": _projection(random, data)}])
    return _pipeline(ORDERS, *stages) if stages else Query("find", ORDERS, {})


def suggestions(random: Random, data: Dataset) -> Query:
    """The values of a field for a search box."""
    start = _some(random, [{"$sort": {"path": 1}}], [{"$project": {"path": 1}}])
    conditions: list[Any] = [path_prefix(random, data), {"$gte": path_prefix(random, data)["$regex"][1:]}]
    end = _some(random, [{"$sort": {"_id": 1}}], [{"$limit": 25}])
    return _pipeline(ORDERS, *start, {"$group": {"_id": "$path"}}, {"$match": {"_id": random.choice(conditions)}}, *end)


def children(random: Random, data: Dataset) -> Query:
    """Users with some of their orders. The first stages of the sub-pipeline may be the same for every user."""
    is_mine = {"$eq": ["$user", "$$user"]}
    shared = _some(random, [_match(random, data)], [{"$sort": {"cents": -1}}, {"$limit": 100}], _rank(random))
    correlations: list[Stages] = [[{"$match": {"$expr": is_mine}}], [{"$set": {"is_mine": is_mine}}, {"$match": {"is_mine": True}}]]
    endings: list[Stages] = [[{"$sort": {"at": -1}}, {"$limit": 3}], [{"$count": "n"}], [{"$project": {"cents": 1}}]]
    stages = [it for it in (*shared, *random.choice(correlations), *random.choice(endings)) if it != {"$match": {}}]
    return _pipeline(USERS, {"$limit": 20}, {"$lookup": {"from": ORDERS, "let": {"user": "$_id"}, "pipeline": stages, "as": "orders"}})


def series(random: Random, data: Dataset) -> Query:
    minutes = data.count // SENSOR_COUNT
    conditions: Stages = [
        {"sensor": random.randrange(SENSOR_COUNT)},
        {"at": {"$gte": time_of(minutes - random.choice((5, minutes // 2)))}},
        {"value": {"$gt": random.choice((50, 99.9))}},
    ]
    condition = {k: v for it in random.sample(conditions, random.randint(0, 2)) for k, v in it.items()}
    endings: list[Stages] = [
        [{"$group": {"_id": "$sensor", "value": {random.choice(("$max", "$min", "$avg")): "$value"}}}],
        [{"$group": {"_id": {"$dateTrunc": {"date": "$at", "unit": "hour"}}, "value": {"$avg": "$value"}}}],
        [{"$sort": {"sensor": 1, "at": -1}}, {"$group": {"_id": "$sensor", "value": {"$first": "$value"}}}],
        [{"$sort": {"at": -1}}, {"$limit": 100}],
        [{"$count": "n"}],
        [],
    ]
    return _pipeline(MEASUREMENTS, {"$match": condition}, *random.choice(endings))


FAMILIES: dict[str, Callable[[Random, Dataset], Query]] = {
    it.__name__: it for it in (find, count, page, dashboard, report, export, suggestions, children, series)
}


def applies(family: str, data: Dataset) -> bool:
    return (family == series.__name__) == (data.shape is Shape.SERIES)


def generate(family: str, random: Random, data: Dataset) -> Query:
    """A query of the family, sometimes with a collation or through a view."""
    query = FAMILIES[family](random, data)
    if query.collection != ORDERS:
        return query
    variation = random.random()
    if variation < 0.15:
        # MongoDB tests a pattern on a collated group key before it groups, and so computes another result.
        if family == suggestions.__name__ and "$regex" in str(query.arguments):
            return query
        return replace(query, arguments={**query.arguments, "collation": {"locale": "en", "strength": 2}})
    if variation < 0.3:
        return replace(query, view=[_match(random, data), *_some(random, [{"$unset": "revision"}], _computed(random))])
    return query
