"""Runs random sets of features at once, on the same collections, while members are killed, stopped and paused.

After the faults, each feature must finish a whole round while the load continues. The seed fixes the features, the settings and the
faults, but not their interleaving.
"""

import argparse
import multiprocessing
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from random import Random

from pymongo.read_concern import ReadConcern

import jobs
import ledgers
import readers
import scans
from cluster import Cluster
from feature import DATABASE, Feature
from harness import wait_for

_NAMES = [kind.__name__ for kind in (*ledgers.OPTIONAL, *readers.OPTIONAL, *jobs.OPTIONAL, *scans.OPTIONAL)]
_SETTINGS = [
    ["--memtable-kib=1024"],
    ["--memory=256", "--search-memory=8"],
    # A member that has been down needs a snapshot.
    ["--log-retained-entries=200", "--log-segment-kib=1024"],
    ["--transactions=strict"],
    ["--hold-feature-level=9"],
]
_UPDATERS = 3


def _draw_names(seed: int) -> list[str]:
    """An odd seed has every feature that the seed before it lacks, so a few runs cover them all."""
    rng = Random(seed // 2)
    return [name for name in _NAMES if rng.randrange(3) != seed % 2]


def _watch(cluster: Cluster, features: list[Feature], what: str, condition: Callable[[], bool]) -> None:
    def is_met() -> bool:
        is_done = condition()
        for member in cluster.members:
            member.assert_running()
        failures = [f"{feature.name}: {feature.failure}" for feature in features if feature.failure]
        assert not failures, "\n".join(failures)
        return is_done

    try:
        wait_for(what, is_met, seconds=240, poll_seconds=0.1)
    except TimeoutError:
        for feature in features:
            print(f"  {feature.name}: {feature.rounds} rounds; last error: {feature.last_error}")
        raise


def _exercise(cluster: Cluster, rng: Random, names: list[str], fault_count: int) -> None:
    cluster.add_member(scans.ArrayScan.create_old_data if "ArrayScan" in names else None)
    writers: list[ledgers.Ledger] = [ledgers.Plain(cluster, Random(rng.random()))]
    writers += [kind(cluster, Random(rng.random())) for kind in ledgers.OPTIONAL if kind.__name__ in names]
    kinds = [kind for kind in (*readers.OPTIONAL, *jobs.OPTIONAL, *scans.OPTIONAL) if kind.__name__ in names]
    if "--hold-feature-level=9" in cluster.flags:
        kinds = [kind for kind in kinds if kind is not scans.SeriesIndexes]
    else:
        kinds.append(jobs.Comparison)
    users = [kind(cluster, Random(rng.random()), writers) for kind in kinds]
    load = [*writers, *(readers.Updates(cluster, Random(rng.random()), writers) for _ in range(_UPDATERS))]
    features = [*load, *users]
    for feature in features:
        feature.prepare()
    # The jobs that a new member starts must also begin under load.
    for feature in load:
        feature.thread.start()
    cluster.add_member()
    cluster.add_member()
    for user in users:
        user.thread.start()

    faults: Counter[str] = Counter()
    for _ in range(fault_count):
        rows = writers[0].acknowledged + rng.randint(10, 200)
        _watch(cluster, features, "writes between faults", lambda: writers[0].acknowledged >= rows)
        faults[cluster.inject_fault(rng)] += 1
    # The first of the two rounds may have begun during a fault.
    goals = {feature: feature.rounds + 2 for feature in features}
    _watch(cluster, features, "each feature to finish a round", lambda: all(it.rounds >= goal for it, goal in goals.items()))

    for group in (users, load):
        for feature in group:
            feature.stopping.set()
        _watch(cluster, features, "the last rounds", lambda: not any(feature.thread.is_alive() for feature in group))
    for member in cluster.members:
        database = cluster.direct(member).get_database(DATABASE, read_concern=ReadConcern("majority"))
        for ledger in writers:
            ledger.retry(lambda: ledger.verify(database, ledger.acknowledged))
    report = cluster.run("check", "--uri", cluster.uri)
    assert "identical on 3 members" in report, report
    print(f"  faults: {dict(faults)}; rounds: {', '.join(f'{it.name} {it.rounds}' for it in features)}", flush=True)


def _run(arguments: argparse.Namespace, seed: int, work: Path) -> None:
    rng, names = Random(seed), arguments.features or _draw_names(seed)
    flags = [flag for setting in _SETTINGS if rng.random() < 0.3 for flag in setting]
    print(f"seed {seed}: {' '.join(names + flags)}", flush=True)
    if "ContinuousBackup" in names:
        flags += jobs.ContinuousBackup.flags(work)
    with closing(Cluster(arguments.cstore, work, ["--ttl-seconds=1", *flags])) as cluster:
        _exercise(cluster, rng, names, arguments.faults)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cstore", required=True)
    parser.add_argument("--seed", type=int, default=int(time.time()) * 1000, help="the first seed (default: from the clock)")
    parser.add_argument("--runs", type=int, default=4, help="the number of seeds (default: %(default)s)")
    parser.add_argument("--faults", type=int, default=6, help="faults in each run (default: %(default)s)")
    parser.add_argument("--features", nargs="+", choices=_NAMES, help="instead of those of the seed")
    arguments = parser.parse_args()
    failed = 0
    for seed in range(arguments.seed, arguments.seed + arguments.runs):
        work = Path(tempfile.mkdtemp(prefix="features-together-"))
        # The threads of a failed run end with its process.
        run = multiprocessing.Process(target=_run, args=(arguments, seed, work))
        run.start()
        run.join()
        if run.exitcode:
            failed += 1
            print(f"FAILED; repeat with --seed {seed} --runs 1. The members' logs are in {work}", flush=True)
        else:
            shutil.rmtree(work)
    print(f"{arguments.runs - failed} passed, {failed} failed")
    raise SystemExit(failed > 0)


if __name__ == "__main__":
    main()
