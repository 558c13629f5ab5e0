"""The report in Dask, on a local cluster with two worker processes."""

import logging
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager

from dask_mongo import read_mongo
from distributed import Client, LocalCluster
from orders import DATABASE, Job, Report

CAN_RETRY = True
PARTITION_DOCUMENTS = 4000


@contextmanager
def started() -> Iterator[None]:
    with (
        tempfile.TemporaryDirectory() as directory,
        LocalCluster(
            host="127.0.0.1",
            n_workers=2,
            threads_per_worker=1,
            memory_limit="1GiB",
            dashboard_address=None,
            local_directory=directory,
            silence_logs=logging.CRITICAL,
        ) as cluster,
        Client(cluster),
    ):
        yield


def report(uri: str, job: Job, retries: bool = False) -> Report:
    orders = read_mongo(DATABASE, job.collection, PARTITION_DOCUMENTS, connection_kwargs={"host": uri}, match=job.filter)
    totals = orders.foldby(
        key=lambda order: order["customer"]["country"],
        binop=lambda total, order: (total[0] + 1, total[1] + order["cents"]),
        initial=(0, 0),
        combine=lambda left, right: (left[0] + right[0], left[1] + right[1]),
    )
    return dict(totals.compute(retries=3 if retries else 0))
