#!/usr/bin/env python3
"""Ages one member and one mongod with the same writes, whose live data stays constant, and plots their disk use and latency.

Needs `pymongo` and `matplotlib`. Both systems have their default settings and acknowledge synced writes. In each second, they take
turns at one round of every workload.
"""

import argparse
import random
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from datetime import datetime, timezone
from itertools import count
from pathlib import Path
from typing import Any

from gridfs import GridFSBucket
from matplotlib import pyplot
from pymongo import MongoClient
from pymongo.database import Database

import harness

MIB = 1 << 20
POINTS = 60
IDLE_SECONDS = 75
# A fresh member gets this many rounds first, which fill its collections.
WARM_UP_ROUNDS = 300

# A workload loads its data, yields, and then yields after each operation.
Workload = Callable[[Database[Any], random.Random], Iterator[object]]


def hot_documents(db: Database[Any], rng: random.Random) -> Iterator[object]:
    yield db.pages.insert_many({"_id": n, "views": 0, "body": rng.randbytes(200_000)} for n in range(10))
    while True:
        yield db.pages.update_one({"_id": rng.randrange(10)}, {"$inc": {"views": 1}})


def growing_arrays(db: Database[Any], rng: random.Random) -> Iterator[object]:
    yield db.feeds.insert_many({"_id": n, "items": []} for n in range(10))
    for n in count():
        update: dict[str, Any] = {"$push": {"items": rng.randbytes(300)}} if n // 10 % 200 else {"$set": {"items": []}}
        yield db.feeds.update_one({"_id": n % 10}, update)


def replaced_files(db: Database[Any], rng: random.Random) -> Iterator[object]:
    bucket = GridFSBucket(db)
    files = [bucket.upload_from_stream("file", rng.randbytes(500_000)) for _ in range(40)]
    while True:
        yield None
        bucket.delete(files.pop(rng.randrange(len(files))))
        files.append(bucket.upload_from_stream("file", rng.randbytes(500_000)))


def queue(db: Database[Any], rng: random.Random) -> Iterator[object]:
    db.jobs.create_index("due")
    yield db.jobs.insert_many({"due": n, "task": rng.randbytes(500)} for n in range(500))
    for n in count(500):
        yield db.jobs.insert_one({"due": n, "task": rng.randbytes(rng.choice([20, 500, 20_000]))})
        yield db.jobs.find_one_and_delete({}, sort=[("due", 1)])


def expiring(db: Database[Any], rng: random.Random) -> Iterator[object]:
    yield db.tokens.create_index("at", expireAfterSeconds=10)
    while True:
        yield db.tokens.insert_many({"at": datetime.now(timezone.utc), "token": rng.randbytes(1_000)} for _ in range(20))


def capped(db: Database[Any], rng: random.Random) -> Iterator[object]:
    yield db.create_collection("log", capped=True, size=5 * MIB)
    while True:
        yield db.log.insert_one({"line": rng.randbytes(25_000)})


def time_series(db: Database[Any], rng: random.Random) -> Iterator[object]:
    options = {"timeField": "at", "metaField": "device", "bucketMaxSpanSeconds": 60, "bucketRoundingSeconds": 60}
    yield db.create_collection("readings", timeseries=options, expireAfterSeconds=60)
    while True:
        yield db.readings.insert_many({"at": datetime.now(timezone.utc), "device": n % 10, "value": rng.random()} for n in range(100))


def tenants(db: Database[Any], rng: random.Random) -> Iterator[object]:
    for n in count():
        yield db[f"tenant{n // 10}"].insert_many({"row": rng.randbytes(2_000)} for _ in range(50))
        if n % 10 == 0:
            yield db.drop_collection(f"tenant{n // 10 - 3}")


def abandoned(db: Database[Any], rng: random.Random) -> Iterator[object]:
    yield db.visits.insert_many({"_id": n} for n in range(100))
    # The driver would end or reuse a session that is no longer referenced.
    sessions = []
    for n in count():
        sessions.append(db.client.start_session())
        yield db.visits.update_one({"_id": rng.randrange(100)}, {"$inc": {"n": 1}}, session=sessions[-1])
        if n % 300 == 0:
            yield db.command("find", "visits", batchSize=1, session=sessions[-1])


# With the operations of one round.
WORKLOADS: dict[Workload, int] = {
    hot_documents: 10, growing_arrays: 10, replaced_files: 1, queue: 10, expiring: 1, capped: 4, time_series: 1, tenants: 1, abandoned: 1,
}


@dataclass
class System:
    name: str
    directory: Path
    process: harness.Server
    client: MongoClient[Any]
    steps: list[Iterator[object]] = field(default_factory=list)
    latencies: list[float] = field(default_factory=list)
    series: dict[str, list[float]] = field(default_factory=dict)

    def disk_mib(self, pattern: str = "**/*") -> float:
        total = 0
        for path in self.directory.glob(pattern):
            with suppress(FileNotFoundError):
                total += path.stat().st_blocks * 512
        return total / MIB

    def load(self, only: str | None) -> None:
        for workload in (it for it in WORKLOADS if only in (None, it.__name__)):
            steps = workload(self.client.ageing, random.Random(workload.__name__))
            next(steps)
            self.steps += [steps] * WORKLOADS[workload]

    def cpu_ms(self) -> float:
        # Linux derives the id of a process's CPU clock from its pid in this way.
        return time.clock_gettime(~self.process.pid << 3 | 2) * 1e3

    def run_round(self) -> None:
        for step in self.steps:
            start = time.perf_counter()
            next(step)
            self.latencies.append((time.perf_counter() - start) * 1e3)

    def sample(self) -> None:
        percentiles = statistics.quantiles(self.latencies, n=100, method="inclusive")
        resident_kib = int(Path(f"/proc/{self.process.pid}/status").read_text().split("VmRSS:")[1].split()[0])
        figures = {"Data directory, MiB": self.disk_mib(), "Resident memory, MiB": resident_kib / 1024}
        for name, value in {**figures, "p50, ms": percentiles[49], "p99, ms": percentiles[98]}.items():
            self.series.setdefault(name, []).append(value)
        self.latencies.clear()


def start(stack: ExitStack, name: str, program: Path, directory: Path) -> System:
    if program.name == "mongod":
        server = stack.enter_context(harness.mongod(program, directory))
        harness.initiate(server)
    else:
        server = stack.enter_context(harness.cstore(program, directory))
    server.wait_until()
    return System(name, directory, server, stack.enter_context(server.client(w="majority")))


def plot(systems: list[System], minutes: list[float], path: Path) -> None:
    pyplot.rcParams["svg.fonttype"] = "none"
    figure, panels = pyplot.subplots(2, 2, figsize=(9, 5.5), layout="constrained")
    for panel, name in zip(panels.flat, systems[0].series):
        for system in systems:
            panel.plot(minutes, system.series[name], label=system.name)
        panel.set(title=name, xlabel="minutes", ylim=(0, None))
    panels.flat[0].legend()
    figure.savefig(path)


def report(systems: list[System]) -> None:
    print("| Median of the first and the last tenth | " + " | ".join(it.name for it in systems) + " | Ratio at the end |\n|---|--:|--:|--:|")
    for name, values in systems[0].series.items():
        tenth = max(1, len(values) // 10)
        ends = [(statistics.median(it.series[name][:tenth]), statistics.median(it.series[name][-tenth:])) for it in systems]
        print(f"| {name} | " + " | ".join(f"{first:.1f}, {last:.1f}" for first, last in ends) + f" | {ends[0][1] / ends[1][1]:.2f} |")


def report_against_fresh(aged: System, fresh: System) -> None:
    """Runs both without pauses, in turn. The scans omit the collections whose size depends on the rate."""
    def measure(member: System) -> list[float]:
        member.latencies.clear()
        for _ in range(20):
            member.run_round()
        before = member.cpu_ms()
        for name in ("pages", "feeds", "fs.chunks", "jobs", "log", "visits") * 20:
            member.client.ageing[name].find_one({"absent": 1})
        return [sum(member.latencies), statistics.quantiles(member.latencies, n=100)[98], member.cpu_ms() - before]

    for _ in range(WARM_UP_ROUNDS):
        fresh.run_round()
    ratios = [[old / new for old, new in zip(measure(aged), measure(fresh))] for _ in range(15)]
    for name, column in zip(("Time per write", "p99", "CPU time of scans"), zip(*ratios)):
        print(f"{name}, relative to a fresh member: {statistics.median(column):.2f}")
    aged.sample()
    fresh.sample()
    print("Resident memory, MiB:", " and ".join(f"{it.series['Resident memory, MiB'][-1]:.0f}" for it in (aged, fresh)))


def show_tables(member: System, state: str) -> None:
    space = member.client.admin.command("cstoreStatus")["members"][0]["space"]
    parts = (f"{part} {space[f'engine_{part}_bytes'] / MIB:.0f}" for part in ("live", "reclaimable", "window", "snapshot"))
    print(f"SSTables {state}: {member.disk_mib('engine/**/*'):.0f} MiB ({', '.join(parts)})", flush=True)


def report_idle_tables(member: System) -> None:
    member.client.admin.command("killAllSessions", [])
    time.sleep(IDLE_SECONDS)
    show_tables(member, "without cursors and writes")
    member.client.ageing.command("compact", member.client.ageing.create_collection("compacted").name, force=True)
    show_tables(member, "after compact")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cstore", type=Path)
    parser.add_argument("mongod", type=Path)
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=int, default=1, help="rounds per second")
    parser.add_argument("--only", choices=[it.__name__ for it in WORKLOADS])
    parser.add_argument("--plot", type=Path, default=Path("target/ageing.svg"))
    parser.add_argument("--work-dir", type=Path, default=Path("target"))
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.work_dir) as directory, ExitStack() as stack:
        programs = {"cstore": args.cstore, "MongoDB": args.mongod}
        systems = [start(stack, name, programs[name], Path(directory, name)) for name in programs]
        for system in systems:
            system.load(args.only)
        began, minutes, rounds = time.monotonic(), [], int(args.minutes * 60 * args.rate)
        for number in range(1, rounds + 1):
            for system in systems[:: 1 if number % 2 else -1]:
                system.run_round()
            if number % max(2, rounds // POINTS) == 0:
                minutes.append((time.monotonic() - began) / 60)
                for system in systems:
                    system.sample()
            time.sleep(max(0, began + number / args.rate - time.monotonic()))
        plot(systems, minutes, args.plot)
        report(systems)
        show_tables(systems[0], "under load")
        if not args.only:
            fresh = start(stack, "fresh", args.cstore, Path(directory, "fresh"))
            fresh.load(None)
            report_against_fresh(systems[0], fresh)
        report_idle_tables(systems[0])


if __name__ == "__main__":
    main()
