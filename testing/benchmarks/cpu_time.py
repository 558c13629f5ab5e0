#!/usr/bin/env python3
"""Fails if a workload takes more CPU time on three members than with the previous release.

Needs `pymongo`. The two clusters take turns, and a ratio is the median of those within each round. A workload gets more rounds on new
clusters while its ratio exceeds half of the tolerance, because single rounds and single processes differ by more than a regression does.
"""

import argparse
import statistics
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from pymongo.collection import Collection

import writes
from writes import MEMBERS, Case, Cluster, Command

ROUNDS = 4
# On a shared machine, rounds differ by over 10%. With 4 attempts, most runs would fail by chance.
ATTEMPTS_MAX = 12
# A pass is one attempt of every workload. Passes repeat while the geometric mean exceeds half of the tolerance.
PASSES_MAX = 3
DOCUMENTS = 10_000


def reads(operations: int, command: Callable[[str, int], Command]) -> Callable[[Collection[Any]], list[Command]]:
    def prepare(collection: Collection[Any]) -> list[Command]:
        collection.create_index("priority")
        writes.fill(collection, DOCUMENTS)
        return [command(collection.name, n * 7919 % DOCUMENTS) for n in range(operations)]

    return prepare


def find(name: str, query: Command, **options: Any) -> Command:
    return {"find": name, "filter": query, **options}


def group(name: str, _: int) -> Command:
    totals = {"$group": {"_id": "$priority", "total": {"$sum": {"$add": ["$n", "$_id"]}}}}
    return {"aggregate": name, "pipeline": [totals, {"$sort": {"total": -1}}, {"$limit": 10}], "cursor": {}}


def ordered_upserts(batch: int, operations: int) -> Callable[[Collection[Any]], list[Command]]:
    def prepare(collection: Collection[Any]) -> list[Command]:
        collection.create_index("k")
        upserts = [{"q": {"k": k}, "u": {"$inc": {"n": 1}}, "upsert": True} for k in range(batch * operations)]
        return [{"update": collection.name, "updates": upserts[at : at + batch]} for at in range(0, len(upserts), batch)]

    return prepare


def text_search(collection: Collection[Any]) -> list[Command]:
    """The first search waits for the index, so this measures indexing too."""
    collection.insert_many({"text": " ".join(f"word{n * step % 997}" for step in range(1, 30))} for n in range(DOCUMENTS))
    create: Command = {"createSearchIndexes": collection.name, "indexes": [{"definition": {"mappings": {"dynamic": True}}}]}
    stages = [{"$search": {"text": {"query": f"word{n}", "path": "text"}}} for n in range(997)]
    return [create, *({"aggregate": collection.name, "pipeline": [stage, {"$limit": 10}], "cursor": {}} for stage in stages)]


CASES = [
    *(case for case in writes.CASES if not case.is_distant),
    Case("ordered bulks of 500 upserts, 16 clients", 16, ordered_upserts(500, 64)),
    Case("ordered bulks of 4 upserts, 64 clients", 64, ordered_upserts(4, 5_000)),
    Case("reads by _id, 32 clients", 32, reads(30_000, lambda name, n: find(name, {"_id": n}))),
    Case("index ranges, 8 clients", 8, reads(8_000, lambda name, n: find(name, {"priority": {"$gte": n % 1000}}, limit=20))),
    # A sample must last about a second. Filling the collection can start a burst of health probes, whose CPU time would distort it.
    Case("collection scans", 1, reads(6_000, lambda name, n: find(name, {"n": n + 1}))),
    Case("$group and $sort", 1, reads(900, group)),
    Case("$search", 1, text_search),
]


def measure(case: Case, programs: list[Path], port: int, work: Path) -> list[list[float]]:
    """For each round and program, the CPU seconds per operation of all members."""
    with tempfile.TemporaryDirectory(dir=work) as directory, ExitStack() as stack:
        # A member that was paused suspects a fault and probes its links, which would count as the workload's CPU time.
        clusters = [
            Cluster(stack, program, port + 12 * n, Path(directory), is_distant=False, pauses=False) for n, program in enumerate(programs)
        ]
        rounds = []
        for turn in range(ROUNDS):
            order = -1 if turn % 2 else 1
            samples = [cluster.measure(case, f"round{turn}") for cluster in clusters[::order]][::order]
            rounds.append([leader + (MEMBERS - 1) * follower for _, leader, follower in samples])
        return rounds


def ratio(rounds: list[list[float]]) -> float:
    return statistics.median(ours / previous for ours, previous in rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cstore", type=Path)
    parser.add_argument("previous", type=Path)
    parser.add_argument("--tolerance", type=float, default=1.05, help="the highest ratio that counts as noise (default: %(default)s)")
    parser.add_argument("--only", default="", help="only the workloads whose name contains this")
    parser.add_argument("--base-port", type=int, default=27400, help="the first of 24 ports")
    parser.add_argument("--work-dir", type=Path, default=Path("target"))
    args = parser.parse_args()
    half_tolerance = (1 + args.tolerance) / 2
    cases = [it for it in CASES if args.only in it.name]
    if not cases:
        parser.error(f"no workload has {args.only!r} in its name")
    samples: dict[str, list[list[float]]] = {case.name: [] for case in cases}

    def attempt(case: Case) -> None:
        samples[case.name] += measure(case, [args.cstore, args.previous], args.base_port, args.work_dir)

    # The mean comes from whole passes, because repeating only the slow workloads would lower it.
    for _ in range(PASSES_MAX):
        for case in cases:
            attempt(case)
        mean = statistics.geometric_mean(map(ratio, samples.values()))
        if mean <= half_tolerance:
            break
    print("| Workload | CPU, µs | Previous release | Ratio | Rounds |\n|---|--:|--:|--:|--:|")
    for case in cases:
        rounds = samples[case.name]
        # Stopping at the tolerance itself would let a regression pass on its first lucky attempt.
        while ratio(rounds) > half_tolerance and len(rounds) < ROUNDS * ATTEMPTS_MAX:
            attempt(case)
        times = " | ".join(f"{statistics.median(column) * 1e6:,.0f}" for column in zip(*rounds))
        print(f"| {case.name} | {times} | {ratio(rounds):.2f} | {len(rounds)} |", flush=True)
    print(f"geometric mean, before single workloads were repeated: {mean:.2f}")
    if slower := [name for name, rounds in samples.items() if ratio(rounds) > args.tolerance]:
        raise SystemExit(f"slower than the previous release: {'; '.join(slower)}")
    # Noise partly cancels out in the mean, so it gets half of the tolerance.
    if not args.only and mean > half_tolerance:
        raise SystemExit("slower than the previous release on average")


if __name__ == "__main__":
    main()
