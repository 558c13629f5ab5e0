"""Checks that Ray Data, Dask and Beam compute the same reports from cstore as from MongoDB, using only the read replicas.

The engines connect as a user who has only the role `read`. Start this with run.sh, which provides a network namespace.
"""

import argparse
import importlib
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from typing import Protocol, cast

import replica_sets
from orders import COLLECTIONS, JOBS, Job, Report
from replica_sets import ROLES, VOTERS, WAIT_SECONDS_MAX, ReplicaSet

ENGINES = ["ray", "dask", "beam"]
# Sent by the drivers' monitors, by logins, and by this test.
CONNECTION_COMMANDS = {"hello", "isMaster", "saslStart", "saslContinue", "endSessions", "serverStatus"}
# PyMongo sends these to the primary, whatever the connection string prefers.
METADATA_COMMANDS = {"collStats", "listCollections", "listDatabases"}
# Ray needs the most: it scans four times for the boundaries, and then reads each key and each document. A server that scanned
# the collection for each partition would exceed this.
EXAMINED_PER_DOCUMENT_MAX = 7


class Engine(Protocol):
    """The interface of the modules `with_*`."""

    CAN_RETRY: bool

    def started(self) -> AbstractContextManager[None]: ...

    def report(self, uri: str, job: Job, retries: bool = False) -> Report: ...


def check_reports(engine: Engine, mongodb: ReplicaSet, cstore: ReplicaSet) -> None:
    for job in JOBS:
        ours, theirs = engine.report(cstore.uri, job), engine.report(mongodb.uri, job)
        assert ours == theirs == job.expected(), f"{job}: cstore {ours}, MongoDB {theirs}, expected {job.expected()}"
        print(f"  {job}: the same report of {sum(count for count, _ in ours.values())} orders")


def check_work(work: list[replica_sets.Work]) -> None:
    for role, done in zip(ROLES, work):
        commands = {name: count for name, count in sorted(done.commands.items()) if name not in CONNECTION_COMMANDS}
        print(f"  {role:<10}  examined {done.examined:>6}  returned {done.returned:>6}  {commands}")
    leader, followers, replicas = work[0], work[1:VOTERS], work[VOTERS:]
    assert all(done.examined == done.returned == 0 for done in work[:VOTERS]), "a voter read documents"
    assert set(leader.commands) <= CONNECTION_COMMANDS | METADATA_COMMANDS
    assert all(set(done.commands) <= CONNECTION_COMMANDS for done in followers)
    # Only the read of a partition needs a second batch.
    assert all(done.commands["getMore"] > 0 for done in replicas), "a replica served no partition"
    documents = sum(COLLECTIONS[job.collection][0] for job in JOBS)
    assert sum(done.examined for done in replicas) <= EXAMINED_PER_DOCUMENT_MAX * documents


def report_with_kill(engine: Engine, cstore: ReplicaSet, retries: bool) -> Report:
    """Kills the last replica between two batches of a partition, and restarts it when the job has ended."""
    victim = cstore.clients[-1].admin
    block = {"failCommands": ["getMore"], "blockConnection": True, "blockTimeMS": 1000 * WAIT_SECONDS_MAX}
    victim.command("configureFailPoint", "failCommand", mode="alwaysOn", data=block)
    abandoned = threading.Event()

    def kill() -> None:
        while not victim.command({"currentOp": 1, "op": "getmore"})["inprog"]:
            if abandoned.wait(0.1):
                return
        cstore.members[-1].kill()

    with ThreadPoolExecutor() as pool:
        killed = pool.submit(kill)
        try:
            # By chance, the other replica can serve all partitions of a job.
            for _ in range(10):
                report = engine.report(cstore.uri, JOBS[0], retries)
                if killed.done():
                    return report
            raise AssertionError("the replica served no partition")
        finally:
            abandoned.set()
            killed.result()
            cstore.restart(-1)


def check_kills(engine: Engine, cstore: ReplicaSet) -> None:
    try:
        report = report_with_kill(engine, cstore, retries=False)
    # Each engine wraps the driver's error in its own way.
    except Exception as error:
        if f"127.0.0.1:{cstore.members[-1].port}: " not in str(error):
            raise
        print("  replica killed: the job fails with a connection error")
    else:
        raise AssertionError(f"the job lost a partition, but reported {report}")
    if engine.CAN_RETRY:
        assert report_with_kill(engine, cstore, retries=True) == JOBS[0].expected()
        print("  replica killed, with retries: the same report")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for flag in ("--cstore", "--mongod", "--logs"):
        parser.add_argument(flag, type=Path, required=True)
    parser.add_argument("engines", nargs="*", help=f"default: {' '.join(ENGINES)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.engines) - set(ENGINES):
        parser.error(f"unknown engine: {', '.join(sorted(unknown))}")
    arguments.logs.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        data = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cstore = replica_sets.cstore(arguments.cstore, data, arguments.logs, stack)
        cstore.load()
        mongodb = replica_sets.mongodb(arguments.mongod, data, arguments.logs, stack)
        mongodb.load()
        for name in arguments.engines or ENGINES:
            print(name)
            # Dask's workers import this file again, and must not load the other engines.
            engine = cast(Engine, importlib.import_module(f"with_{name}"))
            with engine.started():
                before = cstore.work()
                check_reports(engine, mongodb, cstore)
                check_work([now - earlier for now, earlier in zip(cstore.work(), before)])
                check_kills(engine, cstore)


if __name__ == "__main__":
    main()
