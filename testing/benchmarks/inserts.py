#!/usr/bin/env python3
"""What an insert costs a cluster in processor time: beside an earlier version of the program, while transactions are
open, and while a thousand clients watch the collection.

    cargo build --release -p cstore
    python3 testing/benchmarks/inserts.py [--before PROGRAM] [--rounds N] [--seconds S] …      # --help

Each case has a cluster of its own, three members with the same settings, so that all have as much data when they are
measured. They take turns, and all others are stopped meanwhile (SIGSTOP). Ratios are taken within each round, and their
median is told. Processor time is that of all members together, as `cstore bench` tells it: the load's does not show.
Needs `pymongo`.
"""

import argparse
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
from pathlib import Path

import harness

MEMBERS = 3
# Client, peer and admin port of each member.
PORTS = 3 * MEMBERS
# What an insert may cost more than before there were change streams, and while transactions are open.
BESIDE_EARLIER_MAX = 1.1
TRANSACTIONS_MAX = 1.03


def arguments():
    parser = argparse.ArgumentParser(
        description=__doc__.split("\n\n")[0], formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    target = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
    parser.add_argument("--cstore", type=Path, default=target / "release/cstore", help="our program")
    parser.add_argument("--before", type=Path, help="an earlier version of it to compare with")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=3.0, help="length of a measurement")
    parser.add_argument("--clients", type=int, default=64, help="connections that insert")
    parser.add_argument("--transactions", type=int, default=64, help="transactions that are open meanwhile; 0: none")
    parser.add_argument("--watchers", type=int, default=1000, help="clients that watch meanwhile; 0: none")
    parser.add_argument("--memory", type=int, default=2048, help="MiB for each member; the default has 655 cursors")
    parser.add_argument("--base-port", type=int, default=27300, help="the first of 9 ports for each cluster")
    parser.add_argument("--work-dir", type=Path, default=target / "inserts", help="should be on the disk that matters")
    return parser.parse_args()


class Cluster:
    """Three members, stopped unless they are measured."""

    def __init__(self, name, flags, port):
        self.name, self.flags, self.port = name, flags, port
        self.results = []
        self.processes = []

    def start(self, program, memory, directory):
        for member in range(MEMBERS):
            data, first = directory / f"{self.name.replace(' ', '-')}-{member}", next(iter(self.processes), None)
            self.processes.append(harness.cstore(program, data, f"--memory={memory}", port=self.port + 3 * member, join=first))
            self.wait(program, member + 1)
        self.signal(signal.SIGSTOP)

    def uri(self):
        return f"mongodb://127.0.0.1:{self.port}"

    def wait(self, program, voters):
        """Returns once so many members vote, and one leads."""

        def is_ready():
            known = json.loads(subprocess.check_output([program, "status", "--json", "--uri", self.uri()], stderr=subprocess.DEVNULL))
            return known.get("leader") and sum(1 for it in known["members"] if it.get("reachable") and it.get("voter")) >= voters

        self.processes[-1].wait_for(f"{voters} voters", is_ready, 60, ignore=subprocess.CalledProcessError)

    def signal(self, number):
        for process in self.processes:
            process.send(number)

    def measure(self, args, turn):
        self.signal(signal.SIGCONT)
        self.wait(args.cstore, MEMBERS)
        # A collection of its own each time: dropping the last one would be work, too.
        command = [args.cstore, "bench", "--uri", self.uri(), "--workload", "insert", "--json"]
        command += ["--concurrency", str(args.clients), "--duration", str(args.seconds), "--collection", f"turn{turn}"]
        result = subprocess.run(command + self.flags, capture_output=True, text=True)
        if result.returncode != 0:
            sys.exit(f"{self.name}: {result.stderr}")
        self.signal(signal.SIGSTOP)
        self.results.append(json.loads(result.stdout))

    def microseconds(self):
        return [it["storage"]["processor_us_per_operation"] for it in self.results]

    def end(self):
        for process in self.processes:
            process.kill()


def compare(what, cluster, base, most):
    ratios = [one / other for one, other in zip(cluster.microseconds(), base.microseconds())]
    print(f"{what}: {statistics.median(ratios):.3f} times (rounds from {min(ratios):.3f} to {max(ratios):.3f}), at most {most}")


def report(args, clusters):
    print(f"\n{args.clients} clients, {args.rounds} rounds of {args.seconds} s; medians")
    for cluster in clusters.values():
        rate = statistics.median(it["operations_per_second"] for it in cluster.results)
        each = statistics.median(cluster.microseconds())
        print(f"{cluster.name:<18} {each:7.1f} µs of processor time for each insert ({rate:,.0f} inserts/s)")
    alone = clusters["alone"]
    if "earlier version" in clusters:
        compare("this version beside the earlier one", alone, clusters["earlier version"], BESIDE_EARLIER_MAX)
    if "transactions open" in clusters:
        compare("with transactions open beside without", clusters["transactions open"], alone, TRANSACTIONS_MAX)
    if "watched" in clusters:
        watched = clusters["watched"]
        more = zip(watched.microseconds(), alone.microseconds(), watched.results)
        each = [(one - other) * it["operations_with_warmup"] / max(it["events_told"], 1) for one, other, it in more]
        told = [it["events_told"] / it["operations_with_warmup"] / args.watchers for it in watched.results]
        print(
            f"{args.watchers} watchers: {statistics.median(each):.3f} µs of processor time for each event and watcher; "
            f"{statistics.median(told):.0%} of the events were told within the time"
        )


def main():
    args = arguments()
    cases = [("alone", args.cstore, [])]
    if args.before:
        cases.insert(0, ("earlier version", args.before, []))
    if args.transactions:
        cases.append(("transactions open", args.cstore, ["--open-transactions", str(args.transactions)]))
    if args.watchers:
        cases.append(("watched", args.cstore, ["--watchers", str(args.watchers)]))
    directory = args.work_dir / f"run-{os.getpid()}"
    directory.mkdir(parents=True)
    clusters = {}
    try:
        for number, (name, program, flags) in enumerate(cases):
            clusters[name] = Cluster(name, flags, args.base_port + number * PORTS)
            clusters[name].start(program, args.memory, directory)
        for turn in range(args.rounds):
            # Forth and back, so that none always follows the same one.
            for cluster in list(clusters.values())[:: 1 if turn % 2 == 0 else -1]:
                cluster.measure(args, turn)
                each = cluster.microseconds()[-1]
                print(f"round {turn + 1}/{args.rounds}  {cluster.name:<18} {each:7.1f} µs", file=sys.stderr)
        report(args, clusters)
    finally:
        for cluster in clusters.values():
            cluster.end()
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
