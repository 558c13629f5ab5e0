"""Times a restore and a dump with this project's tools and with MongoDB's, on one member of each server.

Usage: python dump_restore.py CSTORE MONGOD MONGO_TOOLS_DIRECTORY [--gigabytes 5]
"""

import argparse
import json
import os
import random
import shutil
import struct
import subprocess
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import bson

import harness
from harness import Argument, Server

# The share of the data that each collection has.
_COLLECTIONS = {"orders": 0.5, "events": 0.25, "people": 0.15, "notes": 0.1}
_PATTERNS = 20_000


class Cost(NamedTuple):
    seconds: float
    tool_cpu_seconds: float
    server_cpu_seconds: float
    tool_mebibytes: int


def write_dump(directory: Path, total_bytes: float) -> None:
    """Documents of about 1 KB with a dozen fields, and one secondary index for each collection."""
    choose = random.Random(1)
    words = [choose.randbytes(choose.randint(2, 5)).hex() for _ in range(5000)]
    tails = []
    for _ in range(_PATTERNS):
        items = [{"sku": choose.choice(words), "count": choose.randint(1, 9), "price": choose.random() * 100} for _ in range(5)]
        fields = {"customer": choose.randrange(10**6), "items": items, "note": " ".join(choose.choices(words, k=80))}
        tails.append(bson.encode(fields)[4:])
    (directory / "shop").mkdir(parents=True)
    for name, share in _COLLECTIONS.items():
        indexes = [{"v": 2, "key": {"_id": 1}, "name": "_id_"}, {"v": 2, "key": {"customer": 1}, "name": "customer_1"}]
        (directory / "shop" / f"{name}.metadata.json").write_text(json.dumps({"options": {}, "indexes": indexes}))
        with (directory / "shop" / f"{name}.bson").open("wb") as file:
            for number in range(int(total_bytes * share / (17 + len(tails[0])))):
                tail = choose.choice(tails)
                file.write(struct.pack("<i5sq", 17 + len(tail), b"\x12_id\0", number) + tail)


def cpu_seconds(server: Server) -> float:
    fields = Path(f"/proc/{server.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def settle(server: Server) -> None:
    """Waits for the background work of an earlier task, such as compaction, which would slow the next one."""
    samples: list[float] = []

    def is_idle() -> bool:
        samples.append(cpu_seconds(server))
        return len(samples) > 3 and samples[-1] - samples[-4] < 0.15

    harness.wait_for("an idle server", is_idle, seconds=1_800, poll_seconds=1)
    os.sync()


def measure(server: Server, *command: Argument) -> Cost:
    settle(server)
    started, server_before = time.monotonic(), cpu_seconds(server)
    process = subprocess.Popen([*command, "--quiet", "--uri", server.uri])
    _, status, usage = os.wait4(process.pid, 0)
    seconds = time.monotonic() - started
    assert status == 0, command
    return Cost(seconds, usage.ru_utime + usage.ru_stime, cpu_seconds(server) - server_before, usage.ru_maxrss >> 10)


def documents_bytes(dump: Path) -> int:
    return sum(it.stat().st_size for it in (dump / "shop").glob("*.bson"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cstore", type=Path)
    parser.add_argument("mongod", type=Path)
    parser.add_argument("tools", type=Path)
    parser.add_argument("--gigabytes", type=float, default=5)
    options = parser.parse_args()
    commands: dict[str, tuple[list[Argument], list[Argument]]] = {
        "cstore": ([options.cstore, "restore", "--from"], [options.cstore, "dump", "--db=shop", "--out"]),
        "MongoDB": ([options.tools / "mongorestore", "--dir"], [options.tools / "mongodump", "--db=shop", "--out"]),
    }
    with tempfile.TemporaryDirectory() as name:
        given, data, written = (Path(name, part) for part in ("given", "data", "written"))
        write_dump(given, options.gigabytes * 1e9)
        for maker, tools in ("MongoDB", "MongoDB"), ("cstore", "MongoDB"), ("cstore", "cstore"):
            with harness.mongod(options.mongod, data) if maker == "MongoDB" else harness.cstore(options.cstore, data) as server:
                if maker == "MongoDB":
                    harness.initiate(server)
                server.wait_until()
                for task, command, path in zip(("restore", "dump"), commands[tools], (given, written), strict=True):
                    cost = measure(server, *command, path)
                    print(
                        f"{task:8} server {maker:8} tools {tools:8} {cost.seconds:6.1f} s  CPU: tool {cost.tool_cpu_seconds:5.1f} s, "
                        f"server {cost.server_cpu_seconds:5.1f} s  tool's memory {cost.tool_mebibytes} MiB",
                        flush=True,
                    )
            assert documents_bytes(written) == documents_bytes(given)
            shutil.rmtree(data)
            shutil.rmtree(written)


if __name__ == "__main__":
    main()
