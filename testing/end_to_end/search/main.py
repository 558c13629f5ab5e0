"""Tests search through unchanged clients, each on a new cluster of three members whose leader is killed."""

import argparse
import signal
import sys
from pathlib import Path

import cluster
import consistency
import failover
import functional
import large

SCENARIOS = ("langchain", "llamaindex", "consistency", "large")


def run_scenario(name: str, members: cluster.Cluster, arguments: argparse.Namespace) -> str:
    # Each library takes seconds to import.
    if name == "langchain":
        from langchain_store import LangChain

        return failover.run(members, LangChain)
    if name == "llamaindex":
        from llamaindex_store import LlamaIndex

        return failover.run(members, LlamaIndex)
    if name == "large":
        return large.run(members, arguments.documents)
    return consistency.run(members, arguments.rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cstore", required=True, type=Path, help="path of cstore")
    parser.add_argument("--work", required=True, type=Path, help="directory for logs and reports")
    parser.add_argument("--rounds", type=int, default=10_000, help="writes in the consistency scenario (default: %(default)s)")
    parser.add_argument("--documents", type=int, default=1_000_000, help="in the large scenario (default: %(default)s)")
    parser.add_argument(
        "--functional", type=Path, metavar="CHECKOUT", help="run the search tests of documentdb/functional-tests instead"
    )
    parser.add_argument("names", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)} (default: all)")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in SCENARIOS]:
        parser.error(f"unknown scenario {unknown[0]}; choose from {', '.join(SCENARIOS)}")
    if arguments.rounds < 1:
        parser.error("--rounds must be at least 1")
    if arguments.functional and arguments.names:
        parser.error("--functional cannot be combined with scenarios")
    results = arguments.work.resolve() / "results"
    # Unwinding stops the members and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    print(f"logs in {results}", flush=True)
    if arguments.functional:
        for stage in functional.STAGES:
            with cluster.started(arguments.cstore, 1, results / stage) as members:
                print(f"${stage:14}{functional.run(arguments.functional, stage, members.uri, results / stage)}", flush=True)
        return
    for name in arguments.names or SCENARIOS:
        with cluster.started(arguments.cstore, 3, results / name, large.FLAGS if name == "large" else []) as members:
            print(f"{name:13}{run_scenario(name, members, arguments)}", flush=True)


if __name__ == "__main__":
    main()
