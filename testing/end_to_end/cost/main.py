"""Compares the cost of generated queries with MongoDB's: keys and documents examined, and the server's CPU time.

A seed determines the data and the queries. Exits with 1 if a query costs much more, fails, or returns another number of rows.
"""

import argparse
import signal
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random
from statistics import geometric_mean

import harness
import queries
from comparison import Comparison, Excess, Outcome
from datasets import Dataset, Shape
from meter import Failure, Meter
from shrinking import shrink

_PRINTED_CHARACTERS_MAX = 1_500
# With more, the generator makes invalid queries.
_UNANSWERED_SHARE_MAX = 0.1


def parse_arguments() -> argparse.Namespace:
    def seed_range(text: str) -> range:
        first, end = text.split("..")
        return range(int(first), int(end))

    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mongod", required=True)
    parser.add_argument("--cstore", required=True)
    parser.add_argument("--seeds", type=seed_range, default=range(24), metavar="FIRST..END", help="without END (default: 0..24)")
    parser.add_argument("--family", action="append", choices=queries.FAMILIES, help="run only this family; repeatable")
    parser.add_argument("--shape", action="append", choices=[it.value for it in Shape], help="run only seeds with this shape; repeatable")
    parser.add_argument("--queries", type=int, default=3, help="queries per seed and family (default: 3)")
    parser.add_argument("--scale", type=int, default=1, help="multiplies the number of documents")
    parser.add_argument("--cache-mib", type=int, help="the size of both servers' caches (default: their own defaults)")
    parser.add_argument("--shrink-seconds", type=float, default=10, help="time to shrink one excess (default: 10)")
    return parser.parse_args()


@contextmanager
def meters(mongod: str, cstore: str, cache_mib: int | None) -> Iterator[tuple[Meter, Meter]]:
    """Each server is a replica set of one member."""
    their_flags, our_flags = ["--setParameter=diagnosticDataCollectionEnabled=false"], []
    if cache_mib:
        # --wiredTigerCacheSizeGB has a minimum of 256 MiB.
        their_flags.append(f"--wiredTigerEngineConfigString=cache_size={cache_mib}M")
        our_flags.append(f"--cache-mib={cache_mib}")
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        theirs = stack.enter_context(harness.mongod(mongod, directory / "mongod", *their_flags))
        ours = stack.enter_context(harness.cstore(cstore, directory / "cstore", *our_flags))
        harness.initiate(theirs)
        for server in (theirs, ours):
            server.wait_until()
        yield Meter(theirs, stack.enter_context(theirs.client())), Meter(ours, stack.enter_context(ours.client()))


def print_excess(seed: int, data: Dataset, excess: Excess, outcome: Outcome) -> None:
    print(f"seed {seed} ({data}): {excess.value}\n  {str(outcome.query)[:_PRINTED_CHARACTERS_MAX]}")
    for name, result in (("MongoDB:", outcome.theirs), ("cstore: ", outcome.ours)):
        if isinstance(result, Failure):
            print(f"  {name} error {result.code}: {result.message}")
        else:
            first_batch = f"; first batch {result.first_batch}" if result.first_batch != result.whole else ""
            print(f"  {name} {result.size} rows, {result.whole}{first_batch}")
    print(flush=True)


def print_summary(outcomes: dict[str, list[Outcome]]) -> None:
    print(f"{'family':<12}{'queries':>8}{'excesses':>10}{'CPU, geometric mean':>22}{'worst':>8}")
    for family, of_family in outcomes.items():
        ratios = [ratio for it in of_family if (ratio := it.cpu_ratio)]
        figures = f"{geometric_mean(ratios):>22.2f}{max(ratios):>8.1f}" if ratios else ""
        print(f"{family:<12}{len(of_family):>8}{sum(any(it.excesses()) for it in of_family):>10}{figures}")


def main() -> int:
    arguments = parse_arguments()
    # Unwinding stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    outcomes: dict[str, list[Outcome]] = defaultdict(list)
    unanswered = 0
    with meters(arguments.mongod, arguments.cstore, arguments.cache_mib) as (mongod, cstore):
        for seed in arguments.seeds:
            data = Dataset.of_seed(seed, arguments.scale)
            families = [it for it in arguments.family or queries.FAMILIES if queries.applies(it, data)]
            if not families or (arguments.shape and data.shape.value not in arguments.shape):
                continue
            comparison = Comparison(mongod, cstore, data)
            for family in families:
                random = Random(f"{family} {seed}")
                for _ in range(arguments.queries):
                    outcome = comparison.outcome(queries.generate(family, random, data))
                    if not outcome:
                        unanswered += 1
                        continue
                    outcomes[family].append(outcome)
                    if excess := next(outcome.excesses(), None):
                        print_excess(seed, data, excess, shrink(comparison, outcome, excess, arguments.shrink_seconds))
    print_summary(outcomes)
    print(f"MongoDB did not answer {unanswered} further queries")
    answered = [it for of_family in outcomes.values() for it in of_family]
    passed = unanswered < _UNANSWERED_SHARE_MAX * len(answered) and not any(any(it.excesses()) for it in answered)
    print("passed" if passed else "FAILED")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
