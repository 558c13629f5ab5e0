"""One cstore member and one PostgreSQL server on loopback, and their timing."""

import os
import shutil
import statistics
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

import harness
import psycopg
from pgvector.psycopg import register_vector
from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.operations import SearchIndexModel

Query = TypeVar("Query")
Answer = TypeVar("Answer")
INDEX = "default"


@contextmanager
def cstore(program: Path, directory: Path, *more: str) -> Iterator[Database[Any]]:
    with harness.cstore(program, directory / "cstore", *more) as server, MongoClient[Any](server.address) as connection:
        yield connection.bench
    shutil.rmtree(directory / "cstore")


@contextmanager
def postgresql(prefix: Path, directory: Path) -> Iterator[Any]:
    """Its table and index fit in shared memory, and it builds with both of its default processes."""
    data, port = directory / "postgresql", harness.free_port()
    data.mkdir()
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    if user:
        directory.chmod(0o755)
        shutil.chown(data, user)
    subprocess.run([prefix / "bin/initdb", "-U", "bench", data], check=True, capture_output=True, user=user)
    settings = ["listen_addresses=127.0.0.1", "unix_socket_directories=", "shared_buffers=2GB", "maintenance_work_mem=2GB"]
    command = [str(prefix / "bin/postgres"), "-D", str(data), f"--port={port}", *(f"--{it}" for it in settings)]
    server = harness.Server(command, directory / "postgresql.log", port, user=user)
    uri = f"postgresql://bench@{server.address}/postgres"
    try:
        server.wait_for("PostgreSQL", lambda: subprocess.call([prefix / "bin/pg_isready", "--quiet", "--dbname", uri]) == 0)
        with psycopg.connect(uri, autocommit=True) as connection:
            connection.execute("CREATE EXTENSION vector")
            register_vector(connection)
            yield connection
    finally:
        server.stop()


def start_index(collection: Collection[Any], kind: str, definition: dict[str, Any], name: str = INDEX) -> None:
    collection.create_search_index(SearchIndexModel(definition, name, kind))


def is_ready(collection: Collection[Any], name: str = INDEX) -> bool:
    (index,) = collection.list_search_indexes(name)
    if index["status"] == "FAILED":
        raise RuntimeError(index["message"])
    return bool(index["queryable"])


def build_seconds(collection: Collection[Any], kind: str, definition: dict[str, Any]) -> float:
    began = time.perf_counter()
    start_index(collection, kind, definition)
    while not is_ready(collection):
        time.sleep(0.1)
    return time.perf_counter() - began


def timed(run: Callable[[Query], Answer], queries: Iterable[Query]) -> tuple[list[Answer], float]:
    """The answers, and the median latency in milliseconds."""
    answers, latencies = [], []
    for query in queries:
        began = time.perf_counter()
        answers.append(run(query))
        latencies.append(time.perf_counter() - began)
    return answers, statistics.median(latencies) * 1e3
