"""The collections that the engines read, and the report that each engine computes from them."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from bson import ObjectId

Document = dict[str, Any]
# For each country: the number of orders, and the sum of their amounts. The amounts differ, so that a lost document and a
# duplicate do not cancel out.
Report = dict[str, tuple[int, int]]

DATABASE = "shop"
_COUNTRIES = ["BR", "DE", "IN", "JP", "US"]
_START = datetime(2025, 1, 1)
_CUTOFF = _START + timedelta(days=60)
# The size of each collection, and its `_id` values, which are not in the order of insertion.
COLLECTIONS: dict[str, tuple[int, Callable[[int], object]]] = {
    "object_ids": (50_000, lambda n: ObjectId(f"{n * 7919 % 1_000_003 + 1:024x}")),
    "integers": (20_000, lambda n: n * 7919 % 1_000_003),
    "strings": (20_000, lambda n: f"order-{n}"),
}


def documents(collection: str) -> Iterator[Document]:
    size, key = COLLECTIONS[collection]
    for n in range(size):
        yield {
            "_id": key(n),
            "customer": {"country": _COUNTRIES[n * n % 11 % 5], "name": f"customer {n % 977}"},
            "status": "cancelled" if n % 7 == 0 else "paid",
            "placed": _START + timedelta(hours=n % 8760),
            "cents": n * 104_729 % 1_000_003,
            "note": "x" * 300,
        }


@dataclass(frozen=True)
class Job:
    collection: str
    is_filtered: bool = False

    def __str__(self) -> str:
        return f"{self.collection}, filtered" if self.is_filtered else self.collection

    @property
    def filter(self) -> Document:
        return {"status": "paid", "placed": {"$gte": _CUTOFF}} if self.is_filtered else {}

    def expected(self) -> Report:
        """The report, computed without a database."""
        report: Report = {}
        for order in documents(self.collection):
            if not self.is_filtered or (order["status"] == "paid" and order["placed"] >= _CUTOFF):
                count, cents = report.get(order["customer"]["country"], (0, 0))
                report[order["customer"]["country"]] = (count + 1, cents + order["cents"])
        return report


JOBS = [*map(Job, COLLECTIONS), Job("object_ids", is_filtered=True)]
