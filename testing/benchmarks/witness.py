#!/usr/bin/env python3
"""Measures a witness's CPU time and memory, and compares the write latency and failover of its cluster with three data members.

Needs Linux, `pymongo` and 8 GiB of disk, and takes a few minutes. The two clusters take turns. Ratios of CPU time and latency are
the medians of those within each round; the ratio of failovers is that of their medians.
"""

import argparse
import multiprocessing
import random
import re
import selectors
import shutil
import signal
import socket
import statistics
import struct
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from pymongo.errors import PyMongoError

import harness
import writes
from harness import Server
from writes import Case, Command, message, send_all

INSERT: Command = {"insert": "small", "documents": [{"text": "x" * 200}]}
# 1 MiB that cannot be compressed.
LARGE_INSERT: Command = {"insert": "large", "documents": [{"bytes": random.Random(n).randbytes(16 << 10)} for n in range(64)]}
CPU_CASES = [
    Case("inserts, 32 clients", 32, writes.inserts(1, 20_000)),
    Case("updates by _id, 32 clients", 32, writes.spread_updates),
    Case("insertMany of 100, 4 clients", 4, writes.inserts(100, 1_000)),
    Case("inserts, 1 client", 1, writes.inserts(1, 2_000)),
]


class Cluster:
    """Two data members, and a witness or a third one."""

    def __init__(self, stack: ExitStack, program: Path, directory: Path, has_witness: bool) -> None:
        self.program, self.directory, self.members = program, directory, list[Server]()
        directory.mkdir()
        for number in range(3):
            flags = ["--witness"] if has_witness and number == 2 else []
            member = harness.cstore(program, directory / str(number), *flags, join=self.members[0] if number else None)
            self.members.append(stack.enter_context(member))
            self.wait_until_ready(member)
        self.data_members = self.members[: 2 if has_witness else 3]
        self.wait_until_whole()

    def wait_until_ready(self, member: Server) -> None:
        health: list[harness.Argument] = [self.program, "health", f"--admin=127.0.0.1:{member.port + 2}"]
        member.wait_for("readiness", lambda: subprocess.run(health, capture_output=True, check=False).returncode == 0)

    def leader(self) -> Server:
        found: list[Server] = []

        def find() -> list[Server]:
            for member in self.data_members:
                if member.process.poll() is None:
                    with member.client(serverSelectionTimeoutMS=500) as client:
                        found.extend([member] if client.admin.command("hello")["isWritablePrimary"] else [])
            return found

        harness.wait_for("a leader", find, ignore=PyMongoError)
        return found[0]

    def follower(self) -> Server:
        leader = self.leader()
        return next(it for it in self.data_members if it is not leader)

    def wait_until_whole(self) -> None:
        def is_whole() -> bool:
            with self.leader().client() as client:
                members = client.admin.command("cstoreStatus")["members"]
            return [it["voter"] and it["reachable"] and it.get("lag_entries") == 0 for it in members] == [True] * 3

        for member in self.members:
            self.wait_until_ready(member)
        harness.wait_for("three voters without lag", is_whole, ignore=PyMongoError)

    def cpu_seconds_once_idle(self) -> dict[Server, float]:
        return dict(zip(self.members, writes.cpu_seconds_once_idle(self.members)))

    def failover_seconds(self, fault: int) -> float:
        """From the signal to the first write that another member acknowledges. Eight clients are writing when it arrives."""
        leader = self.leader()
        with ExitStack() as stack:
            selector = stack.enter_context(selectors.DefaultSelector())
            probes = [stack.enter_context(socket.create_connection((it.host, it.port))) for it in self.data_members if it is not leader]
            load = multiprocessing.Process(target=write_until_failure, args=(leader.port,))
            load.start()
            stack.callback(load.kill)
            with leader.client() as client:
                # A random count, so that the fault has no fixed phase relative to the members' timers.
                count = client.bench.small.estimated_document_count() + random.randrange(100, 1_000)
                harness.wait_for("the load", lambda: client.bench.small.estimated_document_count() > count, poll_seconds=0.005)
            began = time.perf_counter()
            leader.send(fault)
            for probe in probes:
                selector.register(probe, selectors.EVENT_READ, probe)
                probe.sendall(message(INSERT))
            while not any(is_acknowledged(key.data) for key, _ in selector.select(1)):
                assert time.perf_counter() - began < harness.WAIT_SECONDS_MAX, "no failover"
            elapsed = time.perf_counter() - began
            leader.kill()
        leader.spawn()
        self.wait_until_whole()
        return elapsed


def write_until_failure(port: int) -> None:
    with suppress(OSError, RuntimeError, struct.error):
        send_all(port, 8, [INSERT] * 100_000)


def is_acknowledged(probe: socket.socket) -> bool:
    """Reads a reply, and repeats the insert after an error."""
    (length,) = struct.unpack("<i", probe.recv(4, socket.MSG_WAITALL))
    if b"errmsg" not in probe.recv(length - 4, socket.MSG_WAITALL):
        return True
    probe.sendall(message(INSERT))
    return False


def compare_cpu(cluster: Cluster, rounds: int, scaled: Callable[[int], int]) -> None:
    print("\n| CPU time per command, µs | Witness | Follower | Ratio |\n|---|--:|--:|--:|")
    for place, case in enumerate(CPU_CASES):
        samples = []
        for turn in range(rounds):
            leader, follower = cluster.leader(), cluster.follower()
            with leader.client() as client:
                commands = case.prepare(client.bench[f"case{place}_{turn}"])
            commands = commands[: scaled(len(commands))]
            before = cluster.cpu_seconds_once_idle()
            send_all(leader.port, case.clients, commands)
            after = cluster.cpu_seconds_once_idle()
            ours, theirs = ((after[it] - before[it]) / len(commands) * 1e6 for it in (cluster.members[2], follower))
            samples.append((ours, theirs, ours / theirs))
        ours, theirs, ratio = map(statistics.median, zip(*samples))
        print(f"| {case.name} | {ours:,.1f} | {theirs:,.1f} | {ratio:.2f} |", flush=True)


def compare_latency(clusters: list[Cluster], state: str, rounds: int, scaled: Callable[[int], int]) -> None:
    for clients, count in ((1, 1_000), (32, 10_000)):
        samples: dict[Cluster, list[list[float]]] = {it: [] for it in clusters}
        for turn in range(rounds):
            for cluster in clusters[:: -1 if turn % 2 else 1]:
                latencies = send_all(cluster.leader().port, clients, [INSERT] * scaled(count))
                samples[cluster].append(statistics.quantiles(latencies, n=100))
        for percent in (50, 99):
            ours, theirs = ([it[percent - 1] * 1e3 for it in samples[cluster]] for cluster in clusters)
            ratio = statistics.median(a / b for a, b in zip(ours, theirs))
            label = f"inserts, {clients} client{'s' * (clients > 1)}{state}, p{percent}"
            print(f"| {label} | {statistics.median(ours):.2f} | {statistics.median(theirs):.2f} | {ratio:.2f} |", flush=True)


def compare_times(clusters: list[Cluster], rounds: int, scaled: Callable[[int], int]) -> None:
    print("| Time, ms | With a witness | Three data members | Ratio |\n|---|--:|--:|--:|")
    compare_latency(clusters, "", rounds, scaled)
    # Only then does every write wait for the witness.
    stopped = [cluster.follower() for cluster in clusters]
    for member in stopped:
        member.kill()
    compare_latency(clusters, ", a follower down", rounds, scaled)
    for cluster, member in zip(clusters, stopped):
        member.spawn()
        cluster.wait_until_whole()
    for label, fault in (("killed", signal.SIGKILL), ("frozen", signal.SIGSTOP)):
        ours, theirs = zip(*([cluster.failover_seconds(fault) * 1e3 for cluster in clusters] for _ in range(3 * rounds)))
        for name, a, b in (("median", statistics.median(ours), statistics.median(theirs)), ("maximum", max(ours), max(theirs))):
            print(f"| failover, leader {label}, {name} of {len(ours)} | {a:.0f} | {b:.0f} | {a / b:.2f} |", flush=True)


def measure_memory(cluster: Cluster, scaled: Callable[[int], int]) -> None:
    witness, directory = cluster.members[2], cluster.directory / "2"

    def report(phase: str) -> None:
        """The peak covers the time since the previous report, or since the process started."""
        status = Path(f"/proc/{witness.pid}/status").read_text()
        peak, anonymous = (int(re.findall(rf"{field}:\s+(\d+)", status)[0]) / 1024 for field in ("VmHWM", "RssAnon"))
        Path(f"/proc/{witness.pid}/clear_refs").write_text("5")
        disk = int(subprocess.run(["du", "-sm", directory], capture_output=True, check=False).stdout.split()[0])
        print(f"| {phase} | {peak:.0f} | {anonymous:.0f} | {disk:,} |", flush=True)

    def restart_witness() -> None:
        witness.spawn()
        cluster.wait_until_ready(witness)

    print("\n| The witness, MiB | Peak resident memory | Anonymous memory at the end | Disk |\n|---|--:|--:|--:|")
    report("during the measurements above")
    send_all(cluster.leader().port, 4, [LARGE_INSERT] * scaled(1_024))
    cluster.wait_until_whole()
    report(f"while {scaled(1_024):,} MiB are loaded")
    witness.kill()
    shutil.rmtree(directory)
    restart_witness()
    cluster.wait_until_whole()
    report("joining that cluster with an empty directory")

    leader, absent = cluster.leader(), cluster.follower()
    absent.kill()
    send_all(leader.port, 64, [INSERT] * scaled(400_000))
    send_all(leader.port, 4, [LARGE_INSERT] * scaled(512))
    report(f"holding {scaled(400_000):,} small writes and {scaled(512)} MiB of large ones for an absent member")
    witness.kill()
    restart_witness()
    report("restarting with that log")
    leader.kill()
    began = time.perf_counter()
    absent.spawn()
    send_all(cluster.leader().port, 1, [INSERT])
    report(f"passing it to that member after the leader's loss (writes resume after {time.perf_counter() - began:.1f} s)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cstore", type=Path, default=Path("target/release/cstore"))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the writes and the data")
    parser.add_argument("--work-dir", type=Path, default=Path("target"), help="should be on the disk to be measured")
    args = parser.parse_args()

    def scaled(count: int) -> int:
        return max(2, round(count * float(args.scale)))

    with tempfile.TemporaryDirectory(dir=args.work_dir) as directory, ExitStack() as stack:
        cluster = Cluster(stack, args.cstore, Path(directory, "witness"), has_witness=True)
        with ExitStack() as plain_stack:
            plain = Cluster(plain_stack, args.cstore, Path(directory, "plain"), has_witness=False)
            # The times come first, while both clusters have the same data.
            compare_times([cluster, plain], args.rounds, scaled)
        compare_cpu(cluster, args.rounds, scaled)
        measure_memory(cluster, scaled)


if __name__ == "__main__":
    main()
