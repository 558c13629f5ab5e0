"""Compares cstore with mongod on generated cases.

Fails on a wrong result, an excessive plan, a reply that differs or agreement below the floor.
"""

import argparse
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from random import Random

import intended
import plans
import report
import servers
from case import Case, Family
from commands import run as commands
from comparison import Comparison, Difference, Kind
from families import FAMILIES, changes, natural_order, recent, transactions
from replies import errors, fields, members
from shrinking import shrink

# One seed in this many runs on clustered collections.
_CLUSTERED_PERIOD = 4
# These families use transactions or the oplog, so a replica set is their oracle in standalone mode too.
_REPLICATED = [changes.EVENTS, changes.OPLOG, natural_order.NATURAL_ORDER, transactions.TRANSACTIONS]


def seed_range(text: str) -> range:
    first, end = text.split("..")
    return range(int(first), int(end))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mongod", required=True, help="path of mongod")
    parser.add_argument("--recent-mongod", help="path of mongod 8.3, the oracle for the features that 8.0 lacks")
    parser.add_argument("--cstore", required=True, help="path of cstore")
    parser.add_argument("--standalone", action="store_true", help=f"start both as mongod without --replSet, and add {commands.NAME}")
    parser.add_argument("--seeds", type=seed_range, metavar="A..B", help="seeds from A to B - 1 (default: 0..20)")
    parser.add_argument("--seconds", type=float, help="start no seed after this time; without --seeds, use fresh seeds")
    names = [*(it.name for it in FAMILIES + recent.FAMILIES), plans.NAME, errors.NAME, fields.NAME, members.NAME, commands.NAME]
    parser.add_argument("--family", action="append", choices=names, help=f"repeatable (default: all but {members.NAME})")
    parser.add_argument("--floor", type=float, default=99.5, help="lowest passing agreement in percent (default: 99.5)")
    parser.add_argument("--shrink", type=int, default=50, metavar="N", help="shrink and print N differences per family and kind")
    arguments = parser.parse_args()
    if not arguments.recent_mongod and any(it.name in (arguments.family or []) for it in recent.FAMILIES):
        parser.error("this family needs --recent-mongod")
    if commands.NAME in (arguments.family or []) and not arguments.standalone:
        parser.error("this family needs --standalone")
    if arguments.standalone and {errors.NAME, fields.NAME} & set(arguments.family or []):
        parser.error(f"with --standalone, the family {commands.NAME} compares errors and fields")
    if arguments.seeds is None:
        arguments.seeds = range(20) if arguments.seconds is None else range(int(time.time()) * 1000, sys.maxsize)
    return arguments


class Run:
    def __init__(self, comparison: Comparison, shrink_max: int, second_opinion: Comparison | None = None) -> None:
        self.report = report.Report()
        self._comparison = comparison
        self._second_opinion = second_opinion
        self._shrink_max = shrink_max
        self._printed: Counter[tuple[str, Kind]] = Counter()
        self._last: tuple[Difference, Difference] | None = None

    def check(self, seed: int, family: Family, case: Case) -> None:
        found = self._comparison.difference(family, case)
        if found is None:
            return self.report.count(family.name, report.EQUAL)
        if self._comparison.depends_on_plan(found):
            return self.report.count(family.name, report.PLAN_DEPENDENT)
        if self._second_opinion and not self._second_opinion.difference(family, case):
            self.report.confirmed_by_recent += 1
        difference, is_shown = found, False
        if self._last and self._last[0].case.request == case.request and self._last[0].codes == found.codes:
            # The same request has just been shrunk without indexes.
            difference = self._last[1]
        elif self._printed[family.name, found.kind] < self._shrink_max:
            difference, is_shown = shrink(self._comparison, found), True
        self._last = found, difference
        for verdict, rules in ((report.INTENDED, intended.RULES), (report.KNOWN_BUG, intended.KNOWN_BUGS)):
            if reason := intended.reason_for(difference, rules):
                return self.report.count_listed(family.name, verdict, reason)
        if self._comparison.depends_on_earlier_searches(difference):
            return self.report.count_listed(family.name, report.INTENDED, intended.GRAPH_SEARCHES)
        self.report.count(family.name, difference.kind.value)
        if is_shown:
            self._printed[family.name, difference.kind] += 1
            report.print_difference(seed, difference)


def seeds_in_time(arguments: argparse.Namespace) -> Iterator[int]:
    began = time.monotonic()
    for seed in arguments.seeds:
        yield seed
        if arguments.seconds is not None and time.monotonic() - began > arguments.seconds:
            print(f"stopped after seed {seed}")
            return


def start_pair(arguments: argparse.Namespace, directory: Path, stack: ExitStack) -> Comparison:
    if arguments.standalone:
        mongod = servers.standalone(arguments.mongod, directory / "standalone", *servers.ORACLE_FLAGS)
        cstore = servers.standalone(servers.as_mongod(arguments.cstore, directory), directory / "cstore")
    else:
        mongod, cstore = servers.mongod(arguments.mongod, directory), servers.cstore(arguments.cstore, directory)
    return Comparison(stack.enter_context(mongod), stack.enter_context(cstore))


def run_checks(arguments: argparse.Namespace, directory: Path, pair: Comparison) -> bool:
    """Runs the chosen comparisons of plans and replies. Returns whether all passed."""
    by_default = [plans.NAME, commands.NAME] if arguments.standalone else [plans.NAME, errors.NAME, fields.NAME]
    chosen, results = arguments.family or by_default, []
    if plans.NAME in chosen:
        results.append(plans.compare(pair.mongod, pair.cstore, arguments.seeds.start if arguments.family else 0))
    results += [it.compare(pair.mongod, pair.cstore) for it in (errors, fields) if it.NAME in chosen]
    if members.NAME in chosen:
        results.append(members.compare(arguments.mongod, arguments.cstore, directory))
    if commands.NAME in chosen:
        results.append(commands.compare(arguments.mongod, arguments.cstore, directory, seeds_in_time(arguments)))
    return all(results)


def main() -> int:
    arguments = parse_arguments()
    available = FAMILIES + (recent.FAMILIES if arguments.recent_mongod else [])
    families = [it for it in available if not arguments.family or it.name in arguments.family]
    # Unwinding stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        # Both servers sync their logs, which costs nothing on a RAM disk.
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None)))
        pair = start_pair(arguments, directory, stack)
        print(f"MongoDB {pair.mongod.require({'buildInfo': 1})['version']}, first seed {arguments.seeds.start}\n", flush=True)
        are_checks_good = run_checks(arguments, directory, pair)
        if not families:
            return 0 if are_checks_good else 1

        def beside_replica_set(program: str) -> Comparison:
            return Comparison(stack.enter_context(servers.mongod(program, Path(tempfile.mkdtemp(dir=directory)))), pair.cstore)

        second = beside_replica_set(arguments.recent_mongod) if arguments.recent_mongod else None
        runs = {"8.0": Run(pair, arguments.shrink, second)}
        oracles: dict[str, str] = {}
        if second:
            runs["8.3"] = Run(second, arguments.shrink)
            oracles |= {it.name: "8.3" for it in recent.FAMILIES}
        if arguments.standalone and any(it in families for it in _REPLICATED):
            runs["8.0 as a replica set"] = Run(beside_replica_set(arguments.mongod), arguments.shrink, second)
            oracles |= {it.name: "8.0 as a replica set" for it in _REPLICATED}
        for seed in seeds_in_time(arguments):
            for family in families:
                for case in family.generate(Random(f"{family.name} {seed}")):
                    runs[oracles.get(family.name, "8.0")].check(seed, family, replace(case, is_clustered=seed % _CLUSTERED_PERIOD == 1))
    # The floor applies to the same families with and without --standalone, however many servers of a version answer them.
    totals: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for oracle, run in runs.items():
        if total := run.report.total():
            print(f"\nCompared with MongoDB {oracle}:")
            run.report.print_summary()
            totals[oracle.split()[0]] += total
    are_results_good = (it[Kind.WRONG_RESULT.value] == 0 and report.agreement(it) >= arguments.floor for it in totals.values())
    passed = are_checks_good and all(are_results_good)
    print("passed" if passed else f"FAILED: requires no wrong result, plan or reply, and {arguments.floor}% agreement")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
