"""Runs a cluster of x86-64 and emulated aarch64 members, and fails unless they store the same bytes.

Each architecture leads in turn and sends a snapshot to the other; then data directories move to the other architecture.
"""

import argparse
import json
import pathlib
import shutil
import subprocess
import tempfile

import bson
import workload
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.raw_bson import RawBSONDocument
from harness import Server, free_port, serve_arguments
from workload import Document

# Emulation is slow. The short WAL makes a new member need a snapshot.
FLAGS = ["--election-timeout-ms=10000", "--log-retained-entries=5", "--log-segment-kib=256", "--memtable-kib=512"]
PATIENCE_SECONDS = 300


class Member(Server):
    def __init__(self, program: list[str], directory: pathlib.Path, port: int, join: Server | None) -> None:
        self.directory, self.flags = directory, [*serve_arguments(directory, port, join), *FLAGS]
        super().__init__([*program, *self.flags], directory.with_suffix(".log"), port)
        self.driver = self.client(datetime_conversion="DATETIME_MS", connect=False)

    def documents(self, database: str) -> list[bytes]:
        raw = CodecOptions(document_class=RawBSONDocument)
        collection = self.driver[database].get_collection("computed", codec_options=raw)
        return [bytes(bson.encode(document)) for document in collection.find().sort("_id")]


class Cluster:
    def __init__(self, programs: dict[str, list[str]], directory: pathlib.Path, first_port: int | None) -> None:
        self.programs, self.directory, self.first_port = programs, directory, first_port
        self.members: list[Member] = []

    def cstore(self, *arguments: str, architecture: str = "x86") -> str:
        uri = "mongodb://" + ",".join(member.address for member in self.members)
        command = [*self.programs[architecture], *arguments, "--uri", uri, "--wait", str(PATIENCE_SECONDS)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            raise SystemExit(f"cstore {' '.join(arguments)} failed:\n{result.stdout}{result.stderr}")
        return result.stdout

    def add(self, architecture: str) -> Member:
        count = len(self.members)
        port, first = self.first_port + 3 * count if self.first_port else free_port(), next(iter(self.members), None)
        member = Member(self.programs[architecture], self.directory / f"member-{count + 1}", port, first)
        self.members.append(member)
        self.wait_until_ready(member, architecture)
        member.wait_for_voters(count + 1, PATIENCE_SECONDS)
        return member

    def wait_until_ready(self, member: Member, architecture: str) -> None:
        health = [*self.programs["x86"], "health", "--admin", f"127.0.0.1:{member.port + 2}", "--wait", str(PATIENCE_SECONDS)]
        subprocess.run(health, check=True, stdout=subprocess.DEVNULL)
        reported = member.driver.admin.command("buildInfo")["buildEnvironment"]["target_arch"]
        assert reported == {"x86": "x86_64", "arm": "aarch64"}[architecture], reported

    def lead(self, member: Member) -> None:
        def leads() -> bool:
            return bool(member.driver.admin.command("hello")["isWritablePrimary"])

        if not leads():
            self.cstore("member", "transfer-leader", str(self.members.index(member) + 1))
        member.wait_for("the leadership transfer", leads, PATIENCE_SECONDS)

    def check(self, step: str, architecture: str = "x86") -> None:
        report = json.loads(self.cstore("check", "--json", architecture=architecture))
        assert report["identical"] and len(report["members"]) == len(self.members), report
        print(f"{step}: {len(self.members)} members agree", flush=True)


def compare_documents(expected: list[bytes], found: list[bytes]) -> None:
    """Shows the cases that differ, which a hash cannot."""
    different = [(one, other) for one, other in zip(expected, found, strict=True) if one != other]
    options: CodecOptions[Document] = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_MS)
    for one, other in different[:40]:
        print(f"{bson.decode(one, options)}\n  ends in {one[-24:].hex()} or {other[-24:].hex()}")
    if different:
        raise SystemExit(f"{len(different)} results differ between the architectures")


def run(cluster: Cluster) -> None:
    x86, arm = cluster.add("x86"), cluster.add("arm")
    for name, leader in [("x86", x86), ("arm", arm)]:
        cluster.lead(leader)
        summary = workload.evaluate(leader.driver[name])
        workload.index(leader.driver[name])
        try:
            cluster.check(f"{name} leads, {summary}", name)
        finally:
            compare_documents(x86.documents(name), arm.documents(name))
    compare_documents(x86.documents("x86"), x86.documents("arm"))
    answers = [bson.encode({"results": workload.query(member.driver.arm)}) for member in (x86, arm)]
    assert answers[0] == answers[1], "queries have different results"

    for name, leader, receiver in [("arm", arm, "x86"), ("x86", x86, "arm")]:
        cluster.lead(leader)
        generation = (cluster.add(receiver).directory / "engine/CURRENT").read_text()
        assert int(generation) > 1, "the member did not need a snapshot"
        cluster.check(f"snapshot from {name} to {receiver}")

    # After a kill, the other architecture also has to replay the WAL.
    for member, name in [(x86, "arm"), (arm, "x86")]:
        cluster.lead(cluster.members[2])
        member.kill()
        offline = [*cluster.programs[name], "check", "--data-dir", str(member.directory)]
        subprocess.run(offline, check=True, stdout=subprocess.DEVNULL)
        member.spawn([*cluster.programs[name], *member.flags])
        cluster.wait_until_ready(member, name)
        cluster.lead(member)
        workload.change_indexed(member.driver[name])
        cluster.check(f"data directory moved to {name}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--x86", required=True, help="the native cstore")
    parser.add_argument("--arm", required=True, help="the aarch64 cstore")
    parser.add_argument("--first-port", type=int, help="use 12 ports from this one (default: any free ports)")
    arguments = parser.parse_args()
    directory = pathlib.Path(tempfile.mkdtemp(prefix="mixed-cluster-"))
    print(f"data and logs are in {directory}, and are kept after a failure", flush=True)
    cluster = Cluster({"x86": [arguments.x86], "arm": ["qemu-aarch64", arguments.arm]}, directory, arguments.first_port)
    try:
        run(cluster)
    finally:
        for member in cluster.members:
            member.kill()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
