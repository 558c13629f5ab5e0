"""Beanie on PyMongo's asynchronous client: links, revisions, inheritance, views, time series and transactions."""

import asyncio
import sys
from datetime import datetime, timedelta
from typing import Annotated, Any

from beanie import BulkWriter, Document, Granularity, Indexed, Link, TimeSeriesConfig, View, WriteRules, init_beanie
from beanie.exceptions import RevisionIdWasChanged
from beanie.operators import In, Inc, RegEx, Set, Text
from pymongo import TEXT, AsyncMongoClient
from pymongo.errors import DuplicateKeyError


class Bed(Document):
    name: Annotated[str, Indexed(unique=True)]


class Plant(Document):
    name: Annotated[str, Indexed(index_type=TEXT)]
    height: int
    bed: Link[Bed]

    class Settings:
        is_root = use_revision = use_state_management = True


class Tree(Plant):
    fruit: str


class Reading(Document):
    time: datetime
    sensor: str
    moisture: float

    class Settings:
        timeseries = TimeSeriesConfig(time_field="time", meta_field="sensor", granularity=Granularity.minutes)


class Daily(View):
    day: datetime
    mean: float

    class Settings:
        source = Reading
        pipeline = [
            {"$group": {"_id": {"$dateTrunc": {"date": "$time", "unit": "day"}}, "mean": {"$avg": "$moisture"}}},
            {"$set": {"day": "$_id"}},
        ]


async def show(label: str, query: Any) -> None:
    print(label, [(type(plant).__name__, plant.name, plant.height) for plant in await query.sort("name").to_list()])


async def main() -> None:
    client: AsyncMongoClient[Any] = AsyncMongoClient(sys.argv[1])
    # The second start finds the collections, indexes and view in place.
    for _ in range(2):
        models = [Bed, Plant, Tree, Reading, Daily]
        await init_beanie(client.get_database(), document_models=models, allow_index_dropping=True, recreate_views=True)
    north = await Bed(name="north").insert()
    await Plant(name="climbing roses", height=2, bed=north).insert()
    await Plant(name="mint", height=1, bed=north).insert()
    await Tree(name="rose apple", height=5, fruit="apple", bed=Bed(name="south")).insert(link_rule=WriteRules.WRITE)
    try:
        await Bed(name="north").insert()
    except DuplicateKeyError as error:
        print("duplicate", error.code)
    await show("by link", Plant.find(Plant.bed.name == "south", fetch_links=True, with_children=True))
    await show("text", Plant.find(Text("rose"), fetch_links=True, with_children=True))
    await show("one class", Plant.find(RegEx(Plant.name, "^[CR]", "i")))

    mint, stale = [await Plant.find_one(Plant.name == "mint") for _ in range(2)]
    mint.height, stale.height = 3, 4
    await mint.save_changes()
    try:
        await stale.save_changes()
    except RevisionIdWasChanged:
        print("stale revision rejected")
    async with BulkWriter() as bulk:
        await Plant.find(In(Plant.height, [2, 3])).update(Inc({Plant.height: 10}), bulk_writer=bulk)
    async with client.start_session() as session:
        await session.start_transaction()
        await Tree.find_all(session=session).update(Set({Tree.height: 0}), session=session)
        await show("in a transaction", Tree.find_all(session=session))
        await session.abort_transaction()
    await show("all", Plant.find_all(with_children=True))

    times = [datetime(2024, 5, 1) + timedelta(hours=hour) for hour in range(60)]
    await Reading.insert_many([Reading(time=time, sensor="ab"[time.hour % 2], moisture=time.day * time.hour) for time in times])
    print("sum", await Reading.find(Reading.sensor == "a", Reading.time >= times[30]).sum(Reading.moisture))
    print("view", [(str(row.day), row.mean) for row in await Daily.find_all().sort("day").to_list()])


if __name__ == "__main__":
    asyncio.run(main())
