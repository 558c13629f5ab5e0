"""Conditions on orders, as applications write them."""

from collections.abc import Callable
from random import Random

from datasets import CENTS_MAX, CITIES, RARE_WORDS, STATUSES, TAG_COUNT, TENANT_COUNT, USER_COUNT, Dataset, path_of, time_of
from harness import Document

Condition = Callable[[Random, Dataset], Document]


def _period(random: Random, data: Dataset) -> Document:
    return {"at": {"$gte": time_of(round(data.count * (1 - random.choice((0.01, 0.1, 0.5)))))}}


def _amount(random: Random, _: Dataset) -> Document:
    low = random.randrange(CENTS_MAX)
    return {"cents": {"$gte": low, "$lt": low + random.choice((50, 2_000, 20_000))}}


def _many_ranges(random: Random, _: Dataset) -> Document:
    starts = random.sample(range(0, CENTS_MAX, 20), random.choice((10, 100, 1_000)))
    return {"$or": [{"cents": {"$gte": it, "$lt": it + 5}} for it in starts]}


def path_prefix(random: Random, data: Dataset) -> Document:
    """An operator that matches up to 100 paths."""
    return {"$regex": "^" + path_of(random.randrange(data.count))[: -len("00.jpg")]}


def _words(random: Random, _: Dataset) -> Document:
    first, second = random.sample(RARE_WORDS, 2)
    patterns = (
        first,
        f".*{first}.*",
        rf"\b{first}\b",
        f"{first}|{second}",
        f"(?=.*{first})(?=.*{second})",
        rf"^(?=.*\b{first}\b)(?=.*\b{second}\b).*$",
        f"^(?!.*{first})",
        f"^((?!{first}).)*$",
        f"(?<![a-z]){first}(?![a-z])",
    )
    return {"text": {"$regex": random.choice(patterns), "$options": random.choice(("", "i"))}}


_CONDITIONS: tuple[Condition, ...] = (
    lambda random, _: {"tenant": random.randrange(TENANT_COUNT)},
    lambda random, _: {"tenant": {"$in": random.sample(range(TENANT_COUNT), 4)}},
    lambda random, _: {"status": random.choice(STATUSES)},
    lambda random, _: {"status": {"$nin": random.sample(STATUSES, 2)}},
    lambda random, _: {"user": random.randrange(USER_COUNT)},
    lambda random, _: {"user": {"$in": random.sample(range(USER_COUNT), random.choice((5, 200)))}},
    lambda random, _: {"tags": f"t{random.randrange(TAG_COUNT)}"},
    lambda random, _: {"address.city": random.choice(CITIES)},
    lambda random, _: {"items": {"$elemMatch": {"sku": {"$lt": random.choice((10, 500))}, "quantity": {"$gt": 3}}}},
    lambda random, _: {random.choice(("locked", "token")): {"$exists": True}},
    lambda random, _: {"$expr": {"$gt": [{"$multiply": ["$cents", 2]}, random.randrange(2 * CENTS_MAX)]}},
    lambda random, data: {"path": path_prefix(random, data)},
    lambda _, __: {"active": True},
    lambda _, __: {"text": {"$ne": ""}},
    _period,
    _amount,
    _many_ranges,
    _words,
)


def order_filter(random: Random, data: Dataset) -> Document:
    conditions = [it(random, data) for it in random.sample(_CONDITIONS, random.choice((0, 1, 1, 1, 2, 2, 3)))]
    if len(conditions) < 2:
        return conditions[0] if conditions else {}
    return {"$or" if random.random() < 0.25 else "$and": conditions}
