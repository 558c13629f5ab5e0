"""A large collection with the skew of application data, index sets over it, and queries as applications write them."""

from collections.abc import Callable
from random import Random
from typing import Any

from bson import Regex

from values import Document

DOCUMENTS = 10_000
_STATES = ["done"] * 97 + ["new", "running", "failed"]
_TAGS = [f"t{number}" for number in range(60)]
# Fields that never hold arrays, with a value that some documents have.
_SCALARS: dict[str, Callable[[Random], Any]] = {
    "time": lambda random: random.randrange(DOCUMENTS),
    "owner": lambda random: random.randrange(300),
    "kind": lambda random: random.randrange(4),
    "score": lambda random: random.randrange(1000),
    "state": lambda random: random.choice(["done", "new", "running", "failed"]),
    "name": lambda random: f"n{random.randrange(5000):04}",
    "lock": lambda random: random.randrange(DOCUMENTS),
}
_NESTED: dict[str, Callable[[Random], Any]] = {
    "author.team": lambda random: f"team{random.randrange(40)}",
    "author.level": lambda random: random.randrange(200),
}
_VALUES = _SCALARS | _NESTED

INDEX_SETS: dict[str, list[Document]] = {
    "single": [{field: 1} for field in [*_SCALARS, "tags", "items.sku"]],
    "compound": [
        {"owner": 1, "time": -1},
        {"state": 1, "time": 1},
        {"kind": 1, "score": -1, "lock": 1},
        {"name": 1, "kind": 1},
        {"time": 1},
    ],
    "queue": [{"kind": 1, "state": 1, "lock": 1, "time": 1}, {"state": 1, "owner": 1, "score": 1}, {"lock": 1, "kind": 1}],
    "arrays": [{"tags": 1, "time": -1}, {"items.sku": 1, "items.count": 1}, {"kind": 1, "tags": 1}, {"score": 1}],
    "feeds": [{"tags": 1, "owner": 1, "time": -1}, {"state": 1, "items.sku": 1, "score": 1}, {"name": 1, "tags": 1}],
    "wildcard": [{"$**": 1}],
    "sparse": [{"extra.since": 1}, {"score": 1}, {"extra.since": 1, "kind": 1}, {"lock": 1, "time": 1}, {"owner": 1}],
    "partial": [{"owner": 1, "time": -1}, {"score": 1}, {"kind": 1, "time": 1}, {"name": 1}, {"time": 1}],
    "nested": [{"state": 1, "author.team": 1, "author.level": 1}, {"author.level": 1, "score": 1}, {"time": 1, "owner": 1}],
    "collated": [{"name": 1, "time": 1}, {"state": 1, "tags": 1}, {"owner": 1, "name": 1}],
}
# Of the indexes of that set, and of most of its queries.
COLLATION = {"locale": "en", "strength": 2}
# The filters of the partial indexes, by their first field.
_PARTIAL_FILTERS: dict[str, Document] = {
    "owner": {"state": "done"},
    "score": {"kind": {"$gte": 2}},
    "kind": {"state": {"$in": ["new", "running"]}},
    "name": {"$or": [{"state": "failed"}, {"extra": {"$exists": True}}]},
}
# For each of those, conditions that imply it, and one that does not.
_IMPLYING: dict[str, list[Document]] = {
    "owner": [{"state": "done"}, {"state": {"$in": ["done"]}}, {"state": {"$ne": "new"}}],
    "score": [{"kind": 3}, {"kind": {"$gt": 2}}, {"kind": {"$in": [2, 3]}}, {"kind": {"$gte": 1}}],
    "kind": [{"state": "new"}, {"$or": [{"state": "new"}, {"state": "running"}]}, {"state": "failed"}],
    "name": [{"state": "failed"}, {"extra": {"$exists": True}}, {"extra.since": 500}],
}


def index_specifications(index_set: str) -> list[Document]:
    def options(key: Document) -> Document:
        first = next(iter(key))
        if index_set == "partial" and first in _PARTIAL_FILTERS:
            return {"partialFilterExpression": _PARTIAL_FILTERS[first]}
        if index_set == "collated":
            return {"collation": COLLATION}
        return {"sparse": True} if index_set == "sparse" else {}

    return [{"key": key, "name": "_".join(key), **options(key)} for key in INDEX_SETS[index_set]]


def documents() -> list[Document]:
    random = Random(0)
    rows = []
    for number in range(DOCUMENTS):
        row: Document = {"_id": number, **{field: value(random) for field, value in _SCALARS.items()}}
        row |= {"time": number, "state": random.choice(_STATES), "tags": random.sample(_TAGS, 2)}
        row["items"] = [{"sku": random.randrange(20), "count": random.randrange(100)} for _ in range(2)]
        row["author"] = {path.removeprefix("author."): value(random) for path, value in _NESTED.items()}
        if number % 500 == 0:
            row["tags"].append("rare")
            row["extra"] = {"since": number}
        if random.random() < 0.98:
            row["lock"] = None
        if random.random() < 0.01:
            del row["score"]
        rows.append(row)
    return rows


def _expression(random: Random, field: str) -> Document:
    """As Prisma writes comparisons."""

    def compare(operator: str, value: Any) -> Document:
        return {"$and": [{operator: [f"${field}", {"$literal": value}]}, {"$ne": [f"${field}", "$$REMOVE"]}]}

    low, high = sorted(_VALUES[field](random) for _ in range(2))
    forms = [
        compare(random.choice(["$eq", "$lt", "$gte"]), low),
        {"$and": [compare("$gte", low), compare("$lte", high)]},
        {"$or": [compare("$eq", low), compare("$eq", high)]},
    ]
    return {"$expr": random.choice(forms)}


def _condition(random: Random, field: str) -> Document:
    if field == "tags":
        tags = random.sample(_TAGS, 2)
        return {field: random.choice([tags[0], tags[0], {"$in": tags}, {"$all": tags}, {"$all": [*tags[:1], "rare"]}])}
    if field.startswith("extra"):
        return {field: random.choice([{"$exists": True}, {"$ne": None}])}
    if field.startswith("items"):
        sku, count = random.randrange(20), random.randrange(100)
        member = {"sku": sku, "count": random.choice([count, {"$gt": count}, {"$gt": count, "$lt": count + 5}])}
        if random.random() < 0.2:
            member = {"$or": [member, {"sku": random.randrange(20), "count": random.randrange(100)}]}
        return {"items": {"$elemMatch": member}} if random.random() < 0.7 else {"items.sku": sku}
    values = sorted(_VALUES[field](random) for _ in range(random.choice([2, 3, 20])))
    value = random.choice(values)
    forms: list[Any] = [value, value, value, {"$in": values}, {"$gte": values[0], "$lte": values[1]}]
    forms += [{random.choice(["$lt", "$gt"]): value}]
    special: dict[str, list[Any]] = {
        "state": [{"$ne": "done"}, {"$nin": ["done", "failed"]}],
        "lock": [None, None, {"$ne": None}, {"$type": "number"}, {"$mod": [2, 0]}],
        "score": [None, {"$exists": False}],
        "name": [Regex(f"^{str(value)[:3]}"), Regex(f"{str(value)[2:]}$"), Regex(rf"\A\Q{str(value)[:4]}\E", "m")],
    }
    forms += special.get(field, [])
    choice = random.random()
    if choice < 0.1:
        return _expression(random, field)
    return {"$or": [{field: it} for it in values]} if choice < 0.15 else {field: random.choice(forms)}


def _conjunction(random: Random, fields: list[str]) -> list[Document]:
    return [_condition(random, field) for field in fields]


def _nested(random: Random, fields: list[str], depth: int) -> Document:
    """Alternating `$or` and `$and`, and sometimes a negation."""

    def part() -> Document:
        if depth > 1 and random.random() < 0.6:
            return {"$and": [_nested(random, fields, depth - 1), _condition(random, random.choice([*fields, "kind"]))]}
        return _condition(random, random.choice(fields))

    return {"$nor" if random.random() < 0.1 else "$or": [part(), part()]}


def _pipeline(random: Random, wanted: Document, scalars: list[str]) -> list[Document]:
    """A pipeline whose result does not depend on the order of its input."""
    key, value = scalars[0], scalars[-1]
    by_id = {"$sort": {"_id": 1}}
    total = {"$group": {"_id": f"${key}", "n": {"$sum": 1}, "most": {"$max": f"${value}"}}}
    match = {"$match": wanted}
    pipelines: list[list[Document]] = [
        [match, total, by_id],
        [match, {"$count": "n"}],
        [match, {"$project": {"_id": 0, "k": f"${key}"}}, {"$sortByCount": "$k"}, by_id],
        [{"$set": {"copy": f"${value}"}}, match, {"$group": {"_id": None, "sum": {"$sum": "$copy"}}}],
        [{"$project": {"padding": 0}}, match, {"$sort": {value: -1}}, {"$limit": 10}, {"$group": {"_id": f"${value}"}}, by_id],
        [match, {"$unwind": "$tags"}, {"$group": {"_id": "$tags", "n": {"$sum": 1}}}, by_id],
        [match, {"$sort": {key: 1, value: 1}}, {"$group": {"_id": f"${key}", "v": {"$first": {"$ifNull": [f"${value}", None]}}}}, by_id],
        [{"$sort": {key: 1}}, {"$group": {"_id": f"${key}"}}, by_id],
        [total, {"$match": {"_id": _VALUES[key](random)}}],
    ]
    return random.choice(pipelines)


def query(random: Random, collection: str, index_set: str) -> Document:
    command = _command(random, collection, index_set)
    return command | {"collation": COLLATION} if index_set == "collated" and random.random() < 0.8 else command


def _command(random: Random, collection: str, index_set: str) -> Document:
    """A command that mostly names the leading fields of one index, and often other fields too."""
    indexes = INDEX_SETS[index_set]
    if index_set == "wildcard":
        indexes = [*INDEX_SETS["single"], {"extra": 1}, {"extra.since": 1}]
    indexed = list(random.choice(indexes))
    count = random.randint(1, len(indexed)) if random.random() < 0.9 else 0
    fields = indexed[:1][:count] + [it for it in indexed[1:count] if random.random() < 0.7]
    if random.random() < 0.4:
        fields.append(next(iter(random.choice(indexes))))
    conditions = _conjunction(random, fields)
    if random.random() < 0.25:
        choices = indexed[1:] if len(indexed) > 1 and random.random() < 0.6 else [next(iter(it)) for it in indexes]
        branches = [_conjunction(random, random.choices(choices, k=random.randint(1, 2))) for _ in range(2)]
        conditions.append({"$or": [{"$and": branch} for branch in branches]})
    elif random.random() < 0.2:
        conditions = [*conditions[: random.randrange(2)], _nested(random, [next(iter(it)) for it in indexes], 3)]
    if index_set == "partial" and indexed[0] in _IMPLYING:
        conditions.append(random.choice(_IMPLYING[indexed[0]]))
    wanted: Document = {"$and": conditions} if conditions else {}
    scalars = [it for it in indexed if it in _VALUES] or ["time"]
    sort = {random.choice([*scalars[-2:], "time"]): random.choice([1, -1])}
    if random.random() < 0.25:
        return {"aggregate": collection, "pipeline": _pipeline(random, wanted, scalars), "cursor": {}}
    choice = random.random()
    if choice < 0.15:
        return {"count": collection, "query": wanted}
    if choice < 0.2:
        return {"distinct": collection, "key": scalars[-1], "query": wanted}
    if choice < 0.3:
        return {"findAndModify": collection, "query": wanted, "sort": sort, "update": {"$set": {"seen": 1}}}
    find: Document = {"find": collection, "filter": wanted}
    if choice < 0.8:
        find |= {"sort": sort, "limit": random.choice([1, 10, 50]), "skip": random.choice([0, 0, 0, 500])}
    elif choice < 0.85:
        find["sort"] = {"tags": 1} if index_set == "single" else sort
    if random.random() < 0.2:
        find["projection"] = {"_id": 0, **dict.fromkeys(scalars, 1)}
    return find
