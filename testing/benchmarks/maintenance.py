#!/usr/bin/env python3
"""Measures index builds, backups, large files, restarts, catching up and busy CPUs, on several programs in turn.

Needs `pymongo`. Each round starts new members. A figure is the median of the rounds, followed by the first program's ratio to it.
"""

import argparse
import os
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

import bson
from bson.raw_bson import RawBSONDocument
from gridfs import GridFSBucket
from pymongo import IndexModel, MongoClient
from pymongo.database import Database
from pymongo.errors import PyMongoError

from harness import Server, cstore
from writes import MEMBERS, Cluster, send_all

ORDER_INDEXES = [{"customer": 1, "created": -1}, {"status": 1, "created": -1}, {"created": 1}, {"items.sku": 1}]


@cache
def orders(count: int) -> list[RawBSONDocument]:
    """Documents of the shape of the orders in `src/suite/shop.rs`."""
    rng = random.Random(1)
    words = ["".join(rng.choices("aeioubdklmnprst", k=7)) for _ in range(2_000)]

    def order(number: int) -> dict[str, Any]:
        items = [{"sku": rng.randrange(2_000), "qty": n + 1, "price": rng.randrange(20_000) / 100} for n in range(1 + number % 4)]
        return {
            "_id": bson.ObjectId(number.to_bytes(12, "big")), "number": number, "customer": rng.randrange(count // 20),
            "status": rng.choice(words[:5]), "created": bson.DatetimeMS(1_700_000_000_000 + int((number + rng.random()) * 30_000)),
            "total": sum(it["price"] for it in items), "items": items, "tags": rng.choices(words[:100], k=2),
            "address": {"city": f"city{rng.randrange(500)}", "zip": f"{rng.randrange(100_000):05}"},
            "note": " ".join(rng.choices(words, k=8)),
        }

    return [RawBSONDocument(bson.encode(order(number))) for number in range(count)]


@dataclass
class Run:
    """One round of one case on one program."""

    stack: ExitStack
    program: Path
    directory: Path
    port: int
    orders: int
    figures: dict[str, float] = field(default_factory=dict)

    def connect(self, port: int) -> Database[Any]:
        return self.stack.enter_context(MongoClient[Any]("127.0.0.1", port, directConnection=True, w="majority")).bench

    def cluster(self) -> tuple[Cluster, Database[Any]]:
        cluster = Cluster(self.stack, self.program, self.port, self.directory, False)
        cluster.signal(signal.SIGCONT)
        return cluster, self.connect(cluster.ports[cluster.leader()])

    def member(self, name: str, *flags: str) -> tuple[Server, Database[Any]]:
        member = self.stack.enter_context(cstore(self.program, self.directory / name, *flags, port=self.port))
        member.wait_until()
        return member, self.connect(self.port)

    def load(self, db: Database[Any]) -> None:
        for first in range(0, self.orders, 1_000):
            db.orders.insert_many(orders(self.orders)[first : first + 1_000])
        db.client.admin.command("fsync")

    def occupy_cpus(self, processes_per_core: int) -> None:
        for _ in range(processes_per_core * len(os.sched_getaffinity(0))):
            self.stack.enter_context(Server([sys.executable, "-Sc", "while True: pass"], self.directory / "busy.log"))

    @contextmanager
    def timed(self, name: str, cluster: Cluster | None = None) -> Iterator[None]:
        """With a cluster, also records its CPU time until it is idle again."""
        before, began = settle(cluster) if cluster else 0, time.perf_counter()
        yield
        self.figures[f"{name}, s"] = time.perf_counter() - began
        if cluster:
            self.figures[f"{name}, CPU s"] = settle(cluster) - before


def settle(cluster: Cluster) -> float:
    """Waits until the members use little CPU time, and returns their total."""
    used = -1.0
    while (now := sum(cluster.cpu_seconds())) > used + 0.1:
        used = now
        time.sleep(1)
    return now


def index_build(run: Run) -> None:
    cluster, db = run.cluster()
    run.load(db)
    with run.timed("Build four indexes", cluster):
        db.orders.create_indexes([IndexModel(it) for it in ORDER_INDEXES])


def files(run: Run) -> None:
    cluster, db = run.cluster()
    bucket, contents = GridFSBucket(db), random.randbytes(60_000_000)
    bucket.upload_from_stream("first", b"creates the indexes")

    def written() -> int:
        return sum(int(Path(f"/proc/{it.pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0]) for it in cluster.members)

    before = written()
    with ThreadPoolExecutor(6) as pool:
        with run.timed("Six uploads of 60 MB", cluster):
            ids = list(pool.map(lambda name: bucket.upload_from_stream(name, contents), "abcdef"))
        run.figures["Bytes written per byte and member"] = (written() - before) / (6 * len(contents) * MEMBERS)
        with run.timed("Six downloads", cluster):
            if not all(pool.map(lambda it: bucket.open_download_stream(it).read() == contents, ids)):
                raise RuntimeError("a file has changed")


def backup(run: Run) -> None:
    member, db = run.member("source")
    db.orders.create_indexes([IndexModel(it) for it in ORDER_INDEXES[:2]])
    run.load(db)
    with run.timed("compact"):
        db.command("compact", "orders", force=True)
    uri = f"mongodb://127.0.0.1:{run.port}"
    for command in (f"backup --uri {uri} --mib-per-second 0 --out file", "restore --from file --data-dir copy"):
        with run.timed(f"cstore {command.split()[0]}"):
            subprocess.run([run.program, *command.split()], cwd=run.directory, check=True, capture_output=True)
    run.figures["Restored SSTables, MiB"] = size_mib(run.directory / "copy/engine")
    member.kill()
    run.member("copy", "--cache-mib=16")
    ids = [[it["_id"] for it in random.choices(orders(run.orders), k=100)] for _ in range(2_000)]
    finds = [{"find": "orders", "filter": {"_id": {"$in": it}}} for it in ids]
    run.figures["100 random reads beyond the cache, ms"] = statistics.median(send_all(run.port, 1, finds)) * 1e3


def restart(run: Run) -> None:
    member, db = run.member("data")
    run.load(db)
    db.client.close()
    times = []
    for number in range(7):
        send_all(run.port, 64, [{"insert": "recent", "documents": [{"text": random.randbytes(256)}]}] * (9_000 + 2_000 * number))
        member.kill()
        began = time.perf_counter()
        member.spawn()
        while member.process.poll() is None:
            with suppress(ConnectionError, RuntimeError):
                send_all(run.port, 1, [{"insert": "recent", "documents": [{}]}])
                times.append(time.perf_counter() - began)
                break
            time.sleep(0.002)
    run.figures["From a restart to the first insert, ms"] = statistics.median(times) * 1e3


def paced_p99(db: Database[Any], is_done: Callable[[], bool]) -> float:
    """The p99 in milliseconds of 200 inserts per second, from their scheduled starts."""
    latencies: list[float] = []
    began = time.perf_counter()
    while len(latencies) < 2 or not is_done():
        due = began + len(latencies) / 200
        time.sleep(max(0, due - time.perf_counter()))
        db.paced.insert_one({})
        latencies.append(time.perf_counter() - due)
    return statistics.quantiles(latencies, n=100, method="inclusive")[98] * 1e3


def catch_up(run: Run, is_apart: bool = False) -> None:
    cluster, db = run.cluster()
    leader = cluster.leader()
    follower = cluster.members[leader - 1]
    follower.kill()
    send_all(cluster.ports[leader], 64, [{"insert": "missed", "documents": [it]} for it in orders(150_000)])
    command = follower.arguments
    if is_apart:
        memory = run.stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))
        data = command[command.index("--data-dir") + 1]
        command = ["chrt", "--idle", "0", *(shutil.move(it, memory) if it == data else it for it in command)]
    time.sleep(5)
    with ThreadPoolExecutor() as pool:
        run.figures["p99 before catching up, ms"] = paced_p99(db, pool.submit(time.sleep, 4).done)
        follower.spawn(command)
        with run.timed("Catching up"):
            applied = pool.submit(lambda: db.command("insert", "paced", documents=[{}], writeConcern={"w": MEMBERS}))
            run.figures["p99 while catching up, ms"] = paced_p99(db, applied.done)
            applied.result()


def catch_up_apart(run: Run) -> None:
    """Models a member on another machine: it has a RAM disk, and only the CPU time that the others leave."""
    catch_up(run, is_apart=True)


def busy_elections(run: Run) -> None:
    cluster, db = run.cluster()
    term = db.client.admin.command("replSetGetStatus")["term"]
    client = run.stack.enter_context(MongoClient[Any]([f"127.0.0.1:{it}" for it in cluster.ports]))
    batch = [RawBSONDocument(bson.encode({"n": it})) for it in range(2_000)]
    run.occupy_cpus(24)
    end = time.monotonic() + 30

    def work(number: int) -> None:
        while time.monotonic() < end:
            with suppress(PyMongoError):
                client.bench.busy.insert_many(batch) if number % 2 else client.bench.busy.count_documents({"n": -1})

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
    run.figures["Elections in 30 s on busy CPUs"] = client.admin.command("replSetGetStatus")["term"] - term


def size_mib(directory: Path) -> float:
    total = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            total += path.stat().st_size
    return total / 2**20


def busy_capped(run: Run) -> None:
    """A round takes minutes, because the member gets a fraction of a core."""
    _, db = run.member("data")
    db.create_collection("log", capped=True, size=20 << 20)
    run.occupy_cpus(3)
    sizes = []
    with run.timed("1 GB into a capped collection on busy CPUs"):
        for _ in range(40):
            send_all(run.port, 8, [{"insert": "log", "documents": [{"line": random.randbytes(25_000)}]}] * 1_000)
            sizes.append(size_mib(run.directory / "data/engine"))
    run.figures["Its SSTables at most, MiB"] = max(sizes)


CASES = {it.__name__: it for it in (index_build, files, backup, restart, catch_up, catch_up_apart, busy_elections, busy_capped)}
MONGOD_CASES = ("index_build", "files")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, nargs="+", help="builds of cstore, or a program named mongod")
    parser.add_argument("--only", choices=CASES, action="append")
    parser.add_argument("--orders", type=int, default=2_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=27500, help="the first of 12 ports")
    parser.add_argument("--work-dir", type=Path, default=Path("target"), help="should be on the disk to be measured")
    args = parser.parse_args()
    for case in args.only or CASES:
        results: dict[Path, list[dict[str, float]]] = {it: [] for it in args.programs if it.name != "mongod" or case in MONGOD_CASES}
        for number in range(args.rounds):
            for program in list(results)[:: -1 if number % 2 else 1]:
                with tempfile.TemporaryDirectory(dir=args.work_dir) as directory, ExitStack() as stack:
                    run = Run(stack, program.resolve(), Path(directory), args.port, args.orders)
                    CASES[case](run)
                results[program].append(run.figures)
                print(f"{case}, round {number + 1}, {program.name}: {run.figures}", file=sys.stderr, flush=True)
        print(f"| {case} | " + " | ".join(it.name for it in results) + " |")
        for name in run.figures:
            own, *others = (statistics.median(it[name] for it in rounds) for rounds in results.values())
            cells = [f"{own:.2f}", *(f"{it:.2f} ({own / it:.2f})" if it else "0" for it in others)]
            print(f"| {name} | " + " | ".join(cells) + " |", flush=True)


if __name__ == "__main__":
    main()
