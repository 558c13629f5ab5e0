#!/usr/bin/env python3
"""Measures continuous backup: incremental sizes, restore time, write latency in an outage, and the writes that a disaster loses.

Three members and a MinIO run on loopback with an encrypted repository. Needs pymongo, and `minio` on PATH or in $MINIO.
"""

import argparse
import contextlib
import os
import random
import re
import secrets
import shutil
import signal
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from harness import Client, Server, cstore, wait_for

COMPLETED = re.compile(r"backup \S+-(\d+)-member\d+ completed in ([\d.]+) s .*: (\d+) bytes, of which (\d+) were")
BACKUP_INTERVAL = "15s"


def until(condition: Callable[[], object]) -> None:
    wait_for("a backup; see the logs in the work directory", condition, 600, poll_seconds=0.1)


class Lab:
    def __init__(self, program: Path, directory: Path, port: int) -> None:
        self.program, self.directory, self.port = program, directory, port
        self.members: list[Server] = []
        secret = secrets.token_hex(16)
        (directory / "minio/backups").mkdir(parents=True)
        (directory / "key").write_text(secrets.token_hex(32))
        self.key = ["--backup-key-file", str(directory / "key")]
        self.environment = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port + 9}",
            **dict.fromkeys(["AWS_ACCESS_KEY_ID", "MINIO_ROOT_USER"], "benchmark"),
            **dict.fromkeys(["AWS_SECRET_ACCESS_KEY", "MINIO_ROOT_PASSWORD"], secret),
            **dict.fromkeys(["MINIO_UPDATE", "MINIO_BROWSER"], "off"),
            "HOME": str(directory),
            "PATH": os.environ["PATH"],
        }
        minio = [os.environ.get("MINIO", "minio"), "server", str(directory / "minio"), "--address", f"127.0.0.1:{port + 9}"]
        self.minio = Server(minio, directory / "minio.log", env=self.environment)

    def cstore(self, *arguments: str) -> float:
        """Runs a command, and returns its seconds."""
        started = time.monotonic()
        subprocess.run([self.program, *arguments], env=self.environment, check=True, stdout=subprocess.DEVNULL)
        return time.monotonic() - started

    def start(self, count: int, *flags: str) -> Client:
        for member in range(count):
            data, port, first = self.directory / f"data{member}", self.port + 3 * member, next(iter(self.members), None)
            self.members.append(cstore(self.program, data, "--memory=2048", *flags, port=port, join=first, env=self.environment))
            self.cstore("health", "--admin", f"127.0.0.1:{port + 2}", "--wait", "120")
        return MongoClient(f"mongodb://127.0.0.1:{self.port}/?replicaSet=cstore", serverSelectionTimeoutMS=3_000)

    def destroy(self) -> None:
        """Kills all members at once, and deletes their data."""
        for member in self.members:
            member.send(signal.SIGKILL)
        while self.members:
            self.members.pop().kill()
        for data in self.directory.glob("data?"):
            shutil.rmtree(data)

    def restore(self, source: str, *flags: str) -> float:
        return self.cstore("restore", "--from", source, "--data-dir", str(self.directory / "data0"), "--quiet", *flags)

    def backups(self) -> list[tuple[int, float, int, int]]:
        """The index, seconds, size and uploaded bytes of every backup, from the members' logs."""
        text = "".join(log.read_text() for log in self.directory.glob("data?.log"))
        return sorted((int(index), float(took), int(size), int(new)) for index, took, size, new in COMPLETED.findall(text))

    def back_up(self, client: Client) -> tuple[int, int]:
        """Waits for a backup with all writes so far. Returns its size, and the bytes uploaded for all backups until then."""
        applied = max(member["applied_index"] for member in client.admin.command("cstoreStatus")["members"])
        until(lambda: any(index >= applied for index, *_ in self.backups()))
        backups = self.backups()
        return backups[-1][2], sum(uploaded for *_, uploaded in backups)


@contextlib.contextmanager
def writing(client: Client) -> Iterator[list[tuple[float, float]]]:
    """Runs four writers, each up to 250 times a second. Yields the start and end of the acknowledged inserts."""
    acknowledged: list[tuple[float, float]] = []
    stop = threading.Event()

    def write() -> None:
        with contextlib.suppress(PyMongoError):
            while not stop.wait(0.004):
                started = time.time()
                client.shop.events.insert_one({"at": started, "text": secrets.token_hex(100)})
                acknowledged.append((started, time.time()))

    writers = [threading.Thread(target=write) for _ in range(4)]
    for writer in writers:
        writer.start()
    try:
        yield acknowledged
    finally:
        stop.set()
        for writer in writers:
            writer.join()


def measure_sizes(lab: Lab, documents: int, rounds: int) -> None:
    repository = "s3://backups/sizes"
    client = lab.start(3, "--backup-to", repository, "--backup-interval", BACKUP_INTERVAL, *lab.key)
    orders, chance = client.shop.orders, random.Random(1)
    orders.create_index("customer")
    orders.create_index("status")
    for first in range(0, documents, 5_000):
        orders.insert_many(
            {"_id": number, "customer": chance.randrange(documents // 10), "status": 0, "note": chance.randbytes(200).hex()}
            for number in range(first, min(documents, first + 5_000))
        )
    # Waits until the compactions of the load have been backed up.
    seen = -1
    while (uploaded := lab.back_up(client)[1]) > seen + (1 << 20):
        seen, count = uploaded, len(lab.backups())
        until(lambda: len(lab.backups()) > count)  # noqa: B023 (called at once)
    for name, chosen in [("the newest", {"$gte": documents * 99 // 100}), ("a scattered", {"$mod": [100, 0]})]:
        shares = []
        for _ in range(rounds):
            before = lab.back_up(client)[1]
            orders.update_many({"_id": chosen}, {"$inc": {"status": 1}})
            size, uploaded = lab.back_up(client)
            shares.append(f"{(uploaded - before) / size:.1%}")
        print(f"uploaded after changing {name} 1% of the documents, of {size >> 20} MiB: {', '.join(shares)}", flush=True)
    file = str(lab.directory / "full.backup")
    lab.cstore("backup", "--uri", f"mongodb://127.0.0.1:{lab.port}", "--out", file, "--mib-per-second", "0", "--quiet")
    client.close()
    times: tuple[list[float], list[float]] = ([], [])
    for _ in range(rounds):
        for seconds, source in zip(times, ([repository, *lab.key], [file]), strict=True):
            lab.destroy()
            seconds.append(lab.restore(*source))
    lab.destroy()
    ours, peer = map(statistics.median, times)
    print(f"restore from the bucket {ours:.1f} s, from a backup file {peer:.1f} s: {ours / peer:.2f}", flush=True)


def measure_disaster(lab: Lab, number: int) -> None:
    repository = f"s3://backups/disaster{number}"
    client = lab.start(3, "--backup-to", repository, *lab.key)
    until(lab.backups)
    with writing(client) as acknowledged:
        p99 = []
        for state in (signal.SIGCONT, signal.SIGSTOP):
            lab.minio.send(state)
            first = len(acknowledged)
            time.sleep(20)
            p99.append(1_000 * statistics.quantiles((end - start for start, end in acknowledged[first:]), n=100)[-1])
        lab.minio.send(signal.SIGCONT)
        time.sleep(random.uniform(15, 25))
        lab.destroy()
    client.close()
    lab.restore(repository, *lab.key)
    with lab.start(1) as restored:
        kept = {event["at"] for event in restored.shop.events.find({}, {"at": 1})}
    lab.destroy()
    lost = [end for start, end in acknowledged if start not in kept]
    print(
        f"write p99 {p99[0]:.1f} ms, with a frozen store {p99[1]:.1f} ms; the disaster lost the last "
        f"{max(lost, default=0) - min(lost, default=0):.1f} s ({len(lost)} of {len(acknowledged)} writes)",
        flush=True,
    )


def main() -> None:
    target = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--cstore", type=Path, default=target / "release/cstore", help="the program")
    parser.add_argument("--documents", type=int, default=1_000_000, help="of 450 bytes, with two indexes")
    parser.add_argument("--rounds", type=int, default=3, help="of each measurement")
    parser.add_argument("--base-port", type=int, default=27400, help="the first of 10 ports")
    parser.add_argument("--work-dir", type=Path, default=target / "continuous-backup", help="must not exist")
    arguments = parser.parse_args()
    arguments.work_dir.mkdir(parents=True)
    lab = Lab(arguments.cstore, arguments.work_dir.resolve(), arguments.base_port)
    try:
        measure_sizes(lab, arguments.documents, arguments.rounds)
        for number in range(arguments.rounds):
            measure_disaster(lab, number)
    finally:
        lab.destroy()
        lab.minio.kill()
    shutil.rmtree(arguments.work_dir)


if __name__ == "__main__":
    main()
