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
    "collated": [{"name": 1, "time": 1}, {"state": 1, "tags": 1}, {"owner": 1, "name": 1}],
}
# Of the indexes of that set, and of most of its queries.
COLLATION = {"locale": "en", "strength": 2}


def documents() -> list[Document]:
    random = Random(0)
    rows = []
    for number in range(DOCUMENTS):
        row: Document = {"_id": number, **{field: value(random) for field, value in _SCALARS.items()}}
        row |= {"time": number, "state": random.choice(_STATES), "tags": random.sample(_TAGS, 2)}
        row["items"] = [{"sku": random.randrange(20), "count": random.randrange(100)} for _ in range(2)]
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

    low, high = sorted(_SCALARS[field](random) for _ in range(2))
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
        return {"items": {"$elemMatch": member}} if random.random() < 0.7 else {"items.sku": sku}
    values = sorted(_SCALARS[field](random) for _ in range(random.choice([2, 3, 20])))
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
    wanted: Document = {"$and": conditions} if conditions else {}
    scalars = [it for it in indexed if it in _SCALARS] or ["time"]
    sort = {random.choice([*scalars[-2:], "time"]): random.choice([1, -1])}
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
    return find
