"""The data of a seed: orders of one shape with their users, or a time series."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from enum import Enum
from itertools import islice
from random import Random

from pymongo.database import Database

from harness import Document

ORDERS, USERS, MEASUREMENTS = "orders", "users", "measurements"
USER_COUNT, TENANT_COUNT, TAG_COUNT, SENSOR_COUNT, WIDE_FIELD_COUNT = 500, 10, 300, 50, 200
CENTS_MAX = 50_000
START = datetime(2026, 1, 1)
STATUSES = ("delivered", "shipped", "paid", "open", "returned")
_STATUS_WEIGHTS = (70, 15, 10, 4, 1)
CITIES = ("Århus", "Berlin", "cairo", "Delhi", "Évora", "Faro", "graz", "Hanoi")
COMMON_WORDS = "the parcel arrived on time and was left at the door with a note from the driver about the next delivery".split()
RARE_WORDS = ("urgent", "refund", "damaged", "invoice")
_CHANGED_SHARE = 0.003
_HOT_UPDATES_PER_DOCUMENT = 100


class Shape(Enum):
    NARROW = "narrow"
    # 200 further fields.
    WIDE = "wide"
    # 2 KB of text.
    PROSE = "prose"
    # 100 KB and 100 items.
    LARGE = "large"
    # Few documents, each with many dead versions.
    HOT = "hot"
    SERIES = "series"


_COUNTS = {Shape.NARROW: 20_000, Shape.WIDE: 3_000, Shape.PROSE: 4_000, Shape.LARGE: 200, Shape.HOT: 1_000, Shape.SERIES: 40_000}

_ORDER_INDEXES: list[Document] = [
    {"key": {"tenant": 1, "status": 1}},
    {"key": {"at": 1}},
    {"key": {"user": 1, "at": -1}},
    {"key": {"active": 1}},
    {"key": {"cents": 1}},
    {"key": {"path": 1}},
    {"key": {"tags": 1}},
    {"key": {"locked": 1}, "sparse": True},
    {"key": {"token": 1}, "partialFilterExpression": {"token": {"$exists": True}}},
]


def time_of(number: int) -> datetime:
    return START + timedelta(minutes=number)


def path_of(number: int) -> str:
    return f"/img/{number:07}.jpg"


@dataclass(frozen=True)
class Dataset:
    shape: Shape
    is_indexed: bool
    is_changing: bool
    scale: int

    @staticmethod
    def of_seed(seed: int, scale: int) -> "Dataset":
        """24 consecutive seeds have every combination."""
        variant, shape = divmod(seed, len(Shape))
        return Dataset(list(Shape)[shape], is_indexed=variant % 2 == 0, is_changing=variant // 2 % 2 == 0, scale=scale)

    def __str__(self) -> str:
        indexes, changes = "indexed" if self.is_indexed else "no indexes", "changing" if self.is_changing else "unchanging"
        return f"{self.count} {self.shape.value}, {indexes}, {changes}"

    @property
    def count(self) -> int:
        return _COUNTS[self.shape] * self.scale

    def load(self, database: Database[Document]) -> None:
        """Gives every server the same documents and the same history of updates."""
        database.client.drop_database(database.name)
        if self.shape is Shape.SERIES:
            return self._load_series(database)
        random = Random(0)
        database[USERS].insert_many(
            {"_id": it, "name": f"User {it}", "tenant": it % TENANT_COUNT, "city": CITIES[it % len(CITIES)]} for it in range(USER_COUNT)
        )
        database[ORDERS].insert_many(self._order(random, it) for it in range(self.count))
        if self.is_indexed:
            database.command("createIndexes", ORDERS, indexes=[{**it, "name": "_".join(it["key"])} for it in _ORDER_INDEXES])
        if self.shape is Shape.HOT:
            for _ in range(_HOT_UPDATES_PER_DOCUMENT * 10):
                ids = random.sample(range(self.count), self.count // 10)
                database[ORDERS].update_many({"_id": {"$in": ids}}, {"$inc": {"cents": random.randint(-20, 20)}})
        elif self.is_changing:
            database[ORDERS].update_many({"tenant": {"$lt": 6}}, {"$inc": {"revision": 1}})

    def change(self, database: Database[Document], number: int) -> None:
        """The writes before the run with this number, which are the same on every server."""
        if not self.is_changing:
            return
        random, count = Random(number), max(1, round(self.count * _CHANGED_SHARE))
        if self.shape is Shape.SERIES:
            # Late measurements of the newest minute.
            database[MEASUREMENTS].insert_many(_measurement(random, self.count - 1 - it % SENSOR_COUNT) for it in range(count))
        else:
            database[ORDERS].update_many({"_id": {"$in": random.sample(range(self.count), count)}}, {"$inc": {"revision": 1}})

    def _load_series(self, database: Database[Document]) -> None:
        database.create_collection(MEASUREMENTS, timeseries={"timeField": "at", "metaField": "sensor", "granularity": "minutes"})
        random = Random(0)
        measurements: Iterator[Document] = (_measurement(random, it) for it in range(self.count))
        while batch := list(islice(measurements, 1_000)):
            database[MEASUREMENTS].insert_many(batch)
        if self.is_indexed:
            database[MEASUREMENTS].create_index([("value", 1)])
        if not self.is_changing:
            database.command("compact", MEASUREMENTS, force=True)

    def _order(self, random: Random, number: int) -> Document:
        words = random.choices(COMMON_WORDS, k=400 if self.shape is Shape.PROSE else 6)
        if random.random() < 0.1:
            words += random.sample(RARE_WORDS, 2)
        items = range(100 if self.shape is Shape.LARGE else random.randint(1, 3))
        order: Document = {
            "_id": number,
            "tenant": random.randrange(TENANT_COUNT),
            "status": random.choices(STATUSES, _STATUS_WEIGHTS)[0],
            "user": random.randrange(USER_COUNT),
            "cents": random.randrange(CENTS_MAX),
            "at": time_of(number),
            "active": random.random() < 0.9,
            "path": path_of(number),
            "tags": [f"t{it}" for it in random.sample(range(TAG_COUNT), 2)],
            "address": {"city": random.choice(CITIES), "zip": random.randrange(10_000)},
            "items": [{"sku": random.randrange(1_000), "quantity": random.randint(1, 5)} for _ in items],
            "text": " ".join(words),
            "revision": 0,
        }
        if number % 500 == 0:
            order |= {"locked": True, "token": number}
        if self.shape is Shape.WIDE:
            order |= {f"field_{it}": number + it for it in range(WIDE_FIELD_COUNT)}
        if self.shape is Shape.LARGE:
            order["body"] = random.randbytes(50_000).hex()
        return order


def _measurement(random: Random, number: int) -> Document:
    minute, sensor = divmod(number, SENSOR_COUNT)
    return {"at": time_of(minute), "sensor": sensor, "value": random.randrange(10_000) / 100, "battery": 100 - minute % 100}
