#!/usr/bin/env python3
"""Runs MongoDB's TPC-C variant on three members of each program, one after the other.

Needs `pymongo` and a checkout of https://github.com/mongodb-labs/py-tpcc. It uses that project's defaults, with majority writes.
"""

import argparse
import re
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from writes import Cluster

# Its loader calls a method that PyMongo 4 has removed.
LAUNCHER = """
import pymongo, runpy
pymongo.collection.Collection.insert = lambda collection, documents: collection.insert_many(list(documents))
runpy.run_path("tpcc.py", run_name="__main__")
"""
# Every run would otherwise create its own indexes again.
NO_INDEXES = "import pymongo; pymongo.collection.Collection.create_index = lambda *_, **__: None"


def measure(program: Path, args: argparse.Namespace, is_advised: bool = False) -> tuple[int, float]:
    """New-order transactions per minute, and the CPU seconds of all members for each."""
    with tempfile.TemporaryDirectory(dir=args.work_dir) as directory, ExitStack() as stack:
        cluster = Cluster(stack, program, args.base_port, Path(directory), False)
        hosts = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
        Path(directory, "config").write_text(f"[mongodb]\nuri = mongodb://{hosts}\nwrite_concern = majority\n")

        def run(*flags: str) -> str:
            launcher = NO_INDEXES + LAUNCHER if is_advised else LAUNCHER
            command = [sys.executable, "-c", launcher, f"--config={Path(directory).resolve()}/config", *flags, "mongodb"]
            command += [f"--warehouses={args.warehouses}", f"--scalefactor={args.scale_down}"]
            # It finds its drivers relative to the working directory.
            done = subprocess.run(command, cwd=args.checkout / "pytpcc", text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
            # It exits with 0 after a failed load or transaction.
            if done.returncode != 0 or "WARNING: Failed to" in done.stdout:
                raise RuntimeError(f"py-tpcc failed on {program}: {done.stdout[-2_000:]}")
            return done.stdout

        with cluster.turn("tpcc"):
            # This form only creates the indexes.
            run("--no-load", "--no-execute")
            run("--no-execute", "--clients=2")
            if is_advised:
                db = stack.enter_context(MongoClient[Any](hosts)).tpcc
                run("--no-load", "--clients=1", f"--duration={args.seconds}")
                for index in db.command("cstoreIndexAdvice")["create"]:
                    print(index["collection"], db[index["collection"]].create_index(index["key"]))
            before = sum(cluster.cpu_seconds())
            output = run("--no-load", f"--clients={args.clients}", f"--duration={args.seconds}")
            cpu_seconds = sum(cluster.cpu_seconds()) - before
    result = re.search(r"TpmC for .* WH: (\d+) (\d+) total", output)
    if result is None or int(result[2]) == 0:
        raise RuntimeError(f"py-tpcc reported no result on {program}: {output[-2_000:]}")
    return int(result[1]), cpu_seconds / int(result[2])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path, help="of py-tpcc")
    parser.add_argument("--cstore", type=Path, default=Path("target/release/cstore"))
    other = parser.add_mutually_exclusive_group(required=True)
    other.add_argument("--mongod", type=Path, help="a program named mongod")
    other.add_argument("--advice", action="store_true", help="compare the advised indexes with py-tpcc's own")
    parser.add_argument("--warehouses", type=int, default=4)
    parser.add_argument("--scale-down", type=int, default=10, help="divides the items and customers of a warehouse")
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--seconds", type=int, default=30)
    parser.add_argument("--base-port", type=int, default=27400, help="the first of 12 ports")
    parser.add_argument("--work-dir", type=Path, default=Path("target"), help="should be on the disk to be measured")
    args = parser.parse_args()
    rates = []
    for program, is_advised in ((args.cstore, args.advice), (args.mongod or args.cstore, False)):
        rate, cpu_seconds = measure(program, args, is_advised)
        rates.append(rate)
        print(f"{program.name}: {rate} new orders per minute, {cpu_seconds * 1e3:.1f} ms of server CPU for each", flush=True)
    print(f"{rates[0] / rates[1]:.2f} times the throughput of {'the original indexes' if args.advice else 'MongoDB'}")


if __name__ == "__main__":
    main()
