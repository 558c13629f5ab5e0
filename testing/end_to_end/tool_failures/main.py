"""Every tool, failing at every step.

After each fault, a collection or file that was to be replaced is whole, old or new, and all others are unchanged. Exit code 0 means
that everything selected has arrived, or is named as skipped. After an interruption, the same command succeeds; only a
migration whose full source has released its change history needs the flag that its error names.

The seed and a scenario's name determine its data, its input files and its points of failure, but not the scheduling of threads.
"""

import argparse
import os
import shlex
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from fnmatch import fnmatch
from pathlib import Path
from random import Random

from case import Case
from deployment import Cluster, Disk, Site
from faults import Faults
from in_place import Contested, HalfDisk
from loading import Import, LargeLoad, Migrate, Restore
from model import Violation
from offline import Recover, RestoreBackup
from saving import Backup, Dump, Export

Fault = Callable[[Faults], None]
LOCAL: list[Fault] = [Faults.none, Faults.no_tmp, Faults.tool_disk]
ONLINE: list[Fault] = [*LOCAL, Faults.kill, Faults.disconnect, Faults.failover, Faults.server_disk, Faults.roles]
CALLS: list[Fault] = [Faults.kill_at_call, Faults.failed_call]
TOOLS: dict[str, tuple[type[Case], list[Fault]]] = {
    "restore": (Restore, [*ONLINE, Faults.cut_input, Faults.overlap, Faults.kill_with_least_role]),
    "import": (Import, [*ONLINE, Faults.cut_input, Faults.overlap, Faults.kill_with_least_role]),
    "large_load": (LargeLoad, [Faults.server_disk, Faults.small_disk, Faults.small_follower_disks]),
    "half_disk": (HalfDisk, [Faults.room_for_one_copy]),
    "contested": (Contested, [Faults.interference]),
    "dump": (Dump, [*ONLINE, *CALLS, Faults.overlap]),
    "export": (Export, [*ONLINE, *CALLS, Faults.overlap]),
    "backup": (Backup, [*ONLINE, *CALLS, Faults.overlap]),
    "migrate": (Migrate, ONLINE),
    "restore_backup": (RestoreBackup, [*LOCAL, *CALLS, Faults.cut_input]),
    "recover": (Recover, [*LOCAL, *CALLS, Faults.cut_input]),
}
# A round has two variants of a tool for these faults, and every variant for the others.
SLOW = (Faults.overlap, Faults.failover, Faults.server_disk, Faults.roles, Faults.kill_with_least_role)


def cluster_for(stack: ExitStack, site: Site, kind: type[Case], fault: Fault) -> Cluster:
    if kind in (LargeLoad, HalfDisk):
        # A used cluster would make room by releasing the WAL and the change history of earlier scenarios.
        return Cluster(stack, site.server, "fresh", 3 if fault == Faults.small_follower_disks else 1)
    if fault in (Faults.roles, Faults.kill_with_least_role):
        return site.secured
    return site.replicated if fault == Faults.failover else site.single


def run_scenario(site: Site, tool: str, fault: Fault, number: int, options: argparse.Namespace) -> tuple[int, bool]:
    """Returns the number of injected faults, and whether the scenario has passed."""
    kind, name = TOOLS[tool][0], f"{tool}/{fault.__name__}/{number}"
    variants = Random(f"{options.seed} {tool} {fault.__name__}").sample(kind.variants, len(kind.variants))
    with ExitStack() as stack:
        cluster = cluster_for(stack, site, kind, fault)
        case = kind(site, cluster, Random(f"{options.seed} {name}"), variants[number % len(variants)])
        faults = Faults(case, options.points, repeats=not kind.waits_for_predecessor or number % len(variants) == 0)
        try:
            fault(faults)
        except (Violation, TimeoutError) as problem:
            print(f"FAILED {name} ({case.variant}; {faults.point}): {problem}", problem.__cause__ or "")
            print(f"    {shlex.join(case.command)}\n    exit code {case.last_result.code}: {case.last_result.text[-600:]!r}")
            print(f"    repeat: run.sh --seed {options.seed} --rounds {options.rounds} --points {options.points} {name}")
            return faults.injected, False
    return faults.injected, True


def run_all(site: Site, options: argparse.Namespace) -> list[bool]:
    passed = []
    for tool, (kind, faults) in TOOLS.items():
        for fault in faults:
            pair, started = f"{tool}/{fault.__name__}", time.monotonic()
            count = options.rounds * (2 if fault in SLOW else len(kind.variants)) * (3 if fault == Faults.none else 1)
            numbers = [n for n in range(count) if any(fnmatch(f"{pair}/{n}/", f"{pattern}/*") for pattern in options.scenarios)]
            if results := [run_scenario(site, tool, fault, number, options) for number in numbers]:
                injected = sum(injected for injected, _ in results)
                passed += [has_passed for _, has_passed in results]
                print(f"{pair}: {len(results)} scenarios, {injected} faults, {time.monotonic() - started:.1f} s", flush=True)
                if not injected and fault != Faults.none and len(numbers) == count:
                    print(f"FAILED {pair}: no fault was injected")
                    passed.append(False)
    return passed


def main() -> int:
    program = Path(os.environ["CSTORE"]).resolve()
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=Random().randrange(1 << 32))
    parser.add_argument("--rounds", type=int, default=1, help="multiplies the number of scenarios")
    parser.add_argument("--points", type=int, default=2, help="points of failure in each scenario, up to all of its steps")
    parser.add_argument("--server", type=Path, default=program, help="the program of the servers, if not $CSTORE")
    parser.add_argument("scenarios", nargs="*", default=["*"], help="TOOL, TOOL/FAULT or TOOL/FAULT/NUMBER; * matches any")
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    server = options.server.resolve()
    with ExitStack() as stack:
        home = Disk(stack, Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tool-failures-"))) / "home").path
        os.chdir(home)
        for name in "cstore", "mongodump", "mongorestore", "mongoimport", "mongoexport":
            Path(name).symlink_to(program)
        passed = run_all(Site(stack, server), options)
    print(f"{sum(passed)} of {len(passed)} scenarios passed with seed {options.seed}")
    return 0 if passed and all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
