"""Apache Beam's MongoDB connector on the DirectRunner: reads in partitions, and writes."""

import sys
from collections.abc import Callable
from typing import Any

import apache_beam as beam
from apache_beam.io import mongodbio
from apache_beam.options.pipeline_options import PipelineOptions
from bson import ObjectId
from pymongo import MongoClient

Document = dict[str, Any]

URI = sys.argv[1]
DOCUMENTS = 3000
BUNDLE_BYTES = 1 << 20
KEYS: dict[str, Callable[[int], object]] = {
    "object_ids": lambda n: ObjectId(f"{n * 7919 + 1:024x}"),
    "integers": lambda n: n * 3,
    "strings": lambda n: f"key{n:05}",
}
database = MongoClient[Document](URI).get_default_database()


def summary(document: Document) -> tuple[int, int]:
    return document["n"] % 4, document["n"]


def read_and_write(collection: str, **options: Any) -> None:
    """Sums the documents by group, and stores the sums."""
    target = f"{collection}_sums"
    database.drop_collection(target)
    # The engine of the DirectRunner, which may otherwise download another one.
    with beam.Pipeline(runner="FnApiRunner", options=PipelineOptions([])) as pipeline:
        _ = (
            pipeline
            | mongodbio.ReadFromMongoDB(uri=URI, db=database.name, coll=collection, **options)
            | beam.Map(summary)
            | beam.CombinePerKey(sum)
            | beam.MapTuple(lambda group, total: {"_id": group, "total": total})
            | mongodbio.WriteToMongoDB(uri=URI, db=database.name, coll=target)
        )
    print(collection, options, list(database[target].find().sort("_id")))


def show_partitions(collection: str, **options: Any) -> None:
    """A distributed runner splits the source like this, and reads each part on another worker."""
    source = mongodbio.ReadFromMongoDB(uri=URI, db=database.name, coll=collection, **options)._mongo_source
    numbers: list[int] = []
    for part in source.split(BUNDLE_BYTES):
        found = [it["n"] for it in source.read(source.get_range_tracker(part.start_position, part.stop_position))]
        print(collection, options, "partition from", part.start_position, "has", len(found))
        numbers += found
    assert numbers == sorted(set(numbers)), "partitions overlap"


def main() -> None:
    for collection, key in KEYS.items():
        database[collection].insert_many({"_id": key(n), "n": n, "text": "x" * 1000} for n in range(DOCUMENTS))
        show_partitions(collection)
        read_and_write(collection)
    show_partitions("object_ids", bucket_auto=True)
    read_and_write("object_ids", bucket_auto=True)
    read_and_write("object_ids", filter={"n": {"$gte": 2000}}, projection=["n"])


if __name__ == "__main__":
    main()
