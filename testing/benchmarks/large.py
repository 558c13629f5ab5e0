#!/usr/bin/env python3
"""Random updates on one member whose data is much larger than its memory, beside MongoDB; then a second member joins under that load.

Needs `pymongo`. Both servers run at the same time, so they share the CPUs, the disk and the page cache. Each has two clients that
send batches of 100 updates by `_id` and wait for the journal.
"""

import argparse
import math
import random
import shutil
import socket
import struct
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from typing import Any

import bson

import harness

DOCUMENT_BYTES = 1_000
INSERT_BATCH = 2_000
UPDATE_BATCH = 100
CLIENTS = 2


@dataclass
class System:
    name: str
    directory: Path
    process: harness.Server
    # The duration of each batch of updates since the last report.
    latencies: list[float] = field(default_factory=list)

    def resident_mib(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) >> 10


def files(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_file()]


def disk_mib(directory: Path) -> int:
    total = 0
    for path in files(directory):
        with suppress(FileNotFoundError):
            total += path.stat().st_size
    return total >> 20


def start_cstore(stack: ExitStack, program: str, directory: Path, memory: int, join: harness.Server | None = None) -> System:
    return System("cstore", directory, stack.enter_context(harness.cstore(program, directory, f"--memory={memory}", join=join)))


def start_mongod(stack: ExitStack, program: str, directory: Path, memory: int) -> System:
    # The rest of the memory is for what mongod allocates outside its cache.
    cache = f"--wiredTigerCacheSizeGB={memory * 0.75 / 1024}"
    process = stack.enter_context(harness.mongod(program, directory, "--oplogSize=990", cache))
    harness.initiate(process)
    return System("mongod", directory, process)


def write(connection: socket.socket, command: str, sequence: str, items: list[bytes]) -> None:
    """Sends encoded items, which costs far less CPU than a driver does, and checks that each was written."""
    body = bson.encode({command: "large", "writeConcern": {"w": "majority"}, "$db": "bench"})
    section = b"".join([sequence.encode(), b"\0", *items])
    sections = b"\0" + body + struct.pack("<Bi", 1, 4 + len(section)) + section
    connection.sendall(struct.pack("<iiiiI", 20 + len(sections), 1, 0, 2013, 0) + sections)
    (length,) = struct.unpack("<i", connection.recv(4, socket.MSG_WAITALL))
    reply: dict[str, Any] = bson.decode(connection.recv(length - 4, socket.MSG_WAITALL)[17:])
    if reply.get("n") != len(items):
        raise RuntimeError(f"{command} failed: {reply}")


def around_id(document: dict[str, Any]) -> tuple[bytes, bytes]:
    """The encoding of a document before and after its 64-bit integer -1."""
    before, after = bson.encode(document).split(struct.pack("<q", -1), 1)
    return before, after


def load(server: System, documents: int) -> None:
    rng = random.Random(1)
    words = ["".join(rng.choices("etaoinshrdlucmfw", k=rng.randint(3, 9))) for _ in range(2_000)]
    texts = (" ".join(rng.choices(words, k=200))[: DOCUMENT_BYTES - 36] for _ in range(20_011))
    bodies = [around_id({"_id": bson.Int64(-1), "n": 0, "text": text}) for text in texts]
    began = time.monotonic()
    with socket.create_connection(("127.0.0.1", server.process.port)) as connection:
        for first in range(0, documents, INSERT_BATCH):
            ids = range(first, min(first + INSERT_BATCH, documents))
            write(connection, "insert", "documents", [struct.pack("<q", n).join(bodies[n % len(bodies)]) for n in ids])
    print(f"{server.name}: loaded in {time.monotonic() - began:.0f} s, {disk_mib(server.directory)} MiB on disk", flush=True)


def update(server: System, documents: int, stop: Event) -> int:
    """Returns the number of acknowledged updates."""
    statement, count = around_id({"q": {"_id": bson.Int64(-1)}, "u": {"$inc": {"n": 1}}}), 0
    with socket.create_connection(("127.0.0.1", server.process.port)) as connection:
        while not stop.is_set():
            updates = [struct.pack("<q", random.randrange(documents)).join(statement) for _ in range(UPDATE_BATCH)]
            began = time.monotonic()
            write(connection, "update", "updates", updates)
            server.latencies.append(time.monotonic() - began)
            count += UPDATE_BATCH
    return count


def report(label: str, servers: list[System], seconds: float) -> None:
    cells = []
    for server in servers:
        latencies, server.latencies = sorted(server.latencies), []
        p99_ms = latencies[len(latencies) * 99 // 100] * 1000 if latencies else float("nan")
        rate = len(latencies) * UPDATE_BATCH / seconds
        usage = f"{server.resident_mib()} MiB resident, {disk_mib(server.directory)} MiB on disk"
        cells.append(f"{server.name} {rate:.0f} updates/s, batch p99 {p99_ms:.0f} ms, {usage}")
    print(f"{label}: {'; '.join(cells)}", flush=True)


def copy_seconds(source: Path, target: Path) -> float:
    """Copies the files that exist now, durably, and removes the copy."""
    target.mkdir()
    began = time.monotonic()
    for number, path in enumerate(files(source)):
        with suppress(FileNotFoundError):
            shutil.copyfile(path, target / str(number))
    subprocess.run(["sync", *files(target)], check=True)
    seconds = time.monotonic() - began
    shutil.rmtree(target)
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cstore", default="target/release/cstore")
    parser.add_argument("--mongod")
    parser.add_argument("--gb", type=float, default=20, help="size of the documents")
    parser.add_argument("--minutes", type=int, default=30, help="duration of the updates before the join")
    parser.add_argument("--memory", type=int, default=1024, help="MiB for each server")
    parser.add_argument("--work-dir", default="target")
    options = parser.parse_args()
    documents, stop = int(options.gb * 1e9) // DOCUMENT_BYTES, Event()

    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.work_dir)))
        first = start_cstore(stack, options.cstore, root / "first", options.memory)
        servers = [first] + ([start_mongod(stack, options.mongod, root / "mongod", options.memory)] if options.mongod else [])
        pool = stack.enter_context(ThreadPoolExecutor(CLIENTS * len(servers)))
        stack.callback(stop.set)
        for server in servers:
            server.process.wait_until()
        list(pool.map(lambda server: load(server, documents), servers))

        clients = [pool.submit(update, server, documents, stop) for server in servers for _ in range(CLIENTS)]
        for minute in range(1, options.minutes + 1):
            time.sleep(60)
            report(f"minute {minute}", servers, 60)
            if any(client.done() for client in clients):
                raise RuntimeError(f"a client has failed: {[client.exception() for client in clients if client.done()]}")

        began = time.monotonic()
        second = start_cstore(stack, options.cstore, root / "second", options.memory, first.process)
        second.process.wait_until("secondary", math.inf)
        with first.process.client() as client:
            second.process.wait_for("its vote", lambda: len(client.admin.command("hello")["hosts"]) == 2, math.inf)
        joined = time.monotonic() - began
        report(f"join in {joined:.1f} s", servers, joined)
        stop.set()
        acknowledged = sum(client.result() for client in clients[:CLIENTS])

        with second.process.client() as client:
            group = {"$group": {"_id": None, "documents": {"$sum": 1}, "updates": {"$sum": "$n"}}}
            found = client.bench.command("aggregate", "large", pipeline=[group], cursor={}, readConcern={"level": "majority"})
        if found["cursor"]["firstBatch"] != [{"_id": None, "documents": documents, "updates": acknowledged}]:
            raise RuntimeError(f"the new member has {found}, but {acknowledged} updates were acknowledged")
        second.process.kill()
        first.process.kill()
        shutil.rmtree(second.directory)
        copied = copy_seconds(first.directory / "engine", root / "copy")
        print(f"the new member has every update; the join took {joined / copied:.1f} times as long as a copy ({copied:.1f} s)")


if __name__ == "__main__":
    main()
