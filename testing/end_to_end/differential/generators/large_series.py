"""A large time series, and the aggregations that dashboards run on it."""

from datetime import datetime, timedelta
from random import Random

from values import Document

OPTIONS = {"timeField": "t", "metaField": "m", "granularity": "minutes"}
INDEXES: list[Document] = [{"t": 1}, {"m.site": 1, "t": 1}, {"v": 1}]
_DEVICES = 5
_MINUTES = 3_000


def _time(minute: int) -> datetime:
    return datetime(2024, 1, 1) + timedelta(minutes=minute)


def documents() -> list[Document]:
    """Sums of `v` are exact in any order. No two measurements have the same time."""
    random = Random(0)
    return [
        {
            "t": _time(minute) + timedelta(seconds=device),
            "m": {"device": device, "site": "ab"[device % 2]},
            "v": 1_000 + minute if random.random() < 0.0003 else random.choice([random.randrange(50), random.randrange(200) / 4]),
        }
        for minute in range(_MINUTES)
        for device in range(_DEVICES)
    ]


def query(random: Random, collection: str) -> Document:
    first = random.randrange(_MINUTES)
    conditions: list[Document] = [
        random.choice([{"m.device": random.randrange(_DEVICES)}, {"m.site": "a"}]),
        {"t": {"$gte": _time(first), "$lt": _time(first + random.choice([60, 1_500]))}},
        {"v": {"$gt": random.choice([25, 1_000 + first])}},
    ]
    wanted = {field: test for it in conditions if random.random() < 0.35 for field, test in it.items()}
    period = {"$dateTrunc": {"date": "$t", "unit": random.choice(["minute", "hour", "day"]), "binSize": random.choice([1, 7])}}
    totals = {"n": {"$sum": 1}, "mean": {"$avg": "$v"}, "most": {"$max": "$v"}}
    by_id = {"$sort": {"_id": 1}}
    pipelines: list[list[Document]] = [
        [{"$sort": {"m.device": 1, "t": -1}}, {"$group": {"_id": "$m.device", "v": {"$first": "$v"}}}, by_id],
        [{"$group": {"_id": "$m.site", "v": {"$bottom": {"sortBy": {"t": 1}, "output": "$v"}}, "t": {"$min": "$t"}}}, by_id],
        [{"$group": {"_id": "$m.device"}}, by_id],
        [{"$group": {"_id": random.choice([period, {"$hour": "$t"}, "$m.site"]), **totals}}, by_id],
        [{"$sort": {"t": random.choice([1, -1])}}, {"$limit": 10}, {"$project": {"_id": 0, "row": ["$t", "$v"]}}],
        [{"$count": "n"}],
    ]
    return {"aggregate": collection, "pipeline": [{"$match": wanted}, *random.choice(pipelines)], "cursor": {}}
