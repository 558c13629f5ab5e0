"""The report in Ray Data, on a local Ray instance with two workers."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

import ray
from orders import DATABASE, Job, Report
from ray.data.aggregate import Count, Sum

CAN_RETRY = True
PARTITIONS = 8


@contextmanager
def started() -> Iterator[None]:
    ray.init(address="local", num_cpus=2, object_store_memory=300 << 20, include_dashboard=False, log_to_driver=False)
    logging.getLogger("ray.data").setLevel(logging.CRITICAL)
    ray.data.DataContext.get_current().enable_progress_bars = False
    try:
        yield
    finally:
        ray.shutdown()


def report(uri: str, job: Job, retries: bool = False) -> Report:
    pipeline = [{"$match": job.filter}, {"$project": {"_id": 0, "country": "$customer.country", "cents": 1}}]
    context = ray.data.DataContext.get_current()
    context.retried_map_errors, context.max_map_retries = retries, 3
    orders = ray.data.read_mongo(uri, DATABASE, job.collection, pipeline=pipeline, override_num_blocks=PARTITIONS)
    rows = orders.groupby("country", num_partitions=1).aggregate(Count(), Sum("cents")).take_all()
    return {row["country"]: (row["count()"], row["sum(cents)"]) for row in rows}
