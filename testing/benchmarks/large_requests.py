"""Measures the p99 of small reads and writes while large requests run on other collections. Start it with large_requests.sh."""

import argparse
import multiprocessing
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from pymongo.collection import Collection

from harness import Client, Document
from writes import Cluster, fill

SYSTEMS = ["cstore", "mongodb"]
PORT = 12_000
SMALL_DOCUMENTS, LARGE_DOCUMENTS = 1_000, 50_000
REQUESTS_PER_SECOND = 50
CONNECTIONS = 32
UPDATERS = 4
INCREMENT = {"$inc": {"n": 1}}


@dataclass
class Result:
    read_p99_ms: float
    write_p99_ms: float
    large_requests_per_second: float


def transaction(large: Collection[Document]) -> None:
    with large.database.client.start_session() as session, session.start_transaction():
        assert large.update_many({}, INCREMENT, session=session).modified_count == LARGE_DOCUMENTS


def update_many(large: Collection[Document]) -> None:
    share = LARGE_DOCUMENTS // UPDATERS
    ranges = [{"_id": {"$gte": first, "$lt": first + share}} for first in range(0, LARGE_DOCUMENTS, share)]
    with ThreadPoolExecutor(UPDATERS) as pool:
        assert sum(pool.map(lambda query: large.update_many(query, INCREMENT).modified_count, ranges)) == LARGE_DOCUMENTS


def large_document(large: Collection[Document]) -> None:
    large.database.files.replace_one({"_id": 0}, {"content": os.urandom(10_000_000)}, upsert=True)


def index_build(large: Collection[Document]) -> None:
    large.drop_index(large.create_index(["priority", "text"]))


# Large documents come last, because they leave the most background work.
CASES = {"nothing": None, "index-build": index_build, "transaction": transaction, "update-many": update_many, "documents": large_document}


def repeat(uri: str, name: str, seconds: float) -> float:
    """Repeats a large request for at least `seconds`, and returns its rate."""
    if not (request := CASES[name]):
        time.sleep(seconds)
        return 0
    with Client(uri, directConnection=True, w="majority") as client:
        began, count = time.monotonic(), 0
        while time.monotonic() < began + seconds:
            request(client.bench.large)
            count += 1
        return count / (time.monotonic() - began)


def p99_ms(request: Callable[[Document], object], load: Future[float]) -> float:
    """Latency counts from the scheduled start, so that a stall counts for every request that it delays."""

    def timed(number: int, due: float) -> float:
        if not request({"_id": number % SMALL_DOCUMENTS}):
            raise RuntimeError("a small request did not find its document")
        return time.monotonic() - due

    requests: list[Future[float]] = []
    with ThreadPoolExecutor(CONNECTIONS) as pool:
        began = time.monotonic()
        while not (requests and load.done()):
            due = began + len(requests) / REQUESTS_PER_SECOND
            time.sleep(max(0, due - time.monotonic()))
            requests.append(pool.submit(timed, len(requests), due))
    return 1000 * sorted(sent.result() for sent in requests)[len(requests) * 99 // 100]


def measure(program: Path, arguments: argparse.Namespace) -> dict[str, Result]:
    results = {}
    with ExitStack() as stack:
        # In this process, encoding a large request would hold the interpreter's lock and delay the small ones.
        loader = stack.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))
        loader.submit(os.getpid).result()
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.work_dir)))
        cluster = Cluster(stack, program, PORT, directory, is_distant=False)
        cluster.signal(signal.SIGCONT)
        leader = cluster.members[cluster.leader()]
        db = stack.enter_context(leader.client(w="majority", minPoolSize=2 * CONNECTIONS)).bench
        for collection, count in {"read": SMALL_DOCUMENTS, "written": SMALL_DOCUMENTS, "large": LARGE_DOCUMENTS}.items():
            fill(db[collection], count)
        for name in arguments.only:
            # This also waits until the followers have applied the previous case.
            if cluster.members[cluster.leader()] is not leader:
                raise RuntimeError(f"the leader changed before the case {name}")
            load = loader.submit(repeat, leader.uri, name, arguments.seconds)
            with ThreadPoolExecutor() as pool:
                reads = pool.submit(p99_ms, db.read.find_one, load)
                writes = pool.submit(p99_ms, lambda query: db.written.update_one(query, INCREMENT).modified_count, load)
            results[name] = Result(reads.result(), writes.result(), load.result())
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for system in SYSTEMS:
        parser.add_argument(f"--{system}", type=Path, required=True, metavar="PROGRAM")
    parser.add_argument("--work-dir", type=Path, required=True)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--seconds", type=float, default=7, help="minimum duration of each case (default: %(default)s)")
    arguments = parser.parse_args()
    arguments.work_dir.mkdir(parents=True, exist_ok=True)
    results = {}
    for system in arguments.systems:
        program = getattr(arguments, system)
        print(f"{system}:", subprocess.check_output([program, "--version"], text=True).splitlines()[0], flush=True)
        results[system] = measure(program, arguments)
    print("| Beside      | System  | Read p99, ms | Write p99, ms | Large requests/s |\n|---|---|--:|--:|--:|")
    for name in arguments.only:
        for system, cases in results.items():
            case = cases[name]
            latencies = f"{case.read_p99_ms:12.1f} | {case.write_p99_ms:13.1f}"
            print(f"| {name:11} | {system:7} | {latencies} | {case.large_requests_per_second:16.2f} |")
        if len(results) == len(SYSTEMS):
            ours, theirs = (results[system][name] for system in SYSTEMS)
            ratios = f"{ours.read_p99_ms / theirs.read_p99_ms:12.2f} | {ours.write_p99_ms / theirs.write_p99_ms:13.2f}"
            print(f"| {name:11} | ratio   | {ratios} | {'':16} |")


if __name__ == "__main__":
    main()
