"""Runs the selected scenarios, or all. Start it through run.sh, which isolates the network and the mounts.

The seed and a scenario's name determine its choices and its data, but not the timing of the members.
"""

import argparse
import shutil
import sys
import tempfile
import time
import traceback
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from random import Random, SystemRandom

import held_removal
import small_follower
from cluster import Cluster
from plan import Resource, draw
from scenario import Scenario
from workloads import WORKLOADS


def passes(seed: int, workload_name: str, resource: Resource) -> bool:
    name, workload = f"{workload_name}/{resource}", WORKLOADS.get(workload_name)
    random = Random(f"{seed} {name}")
    plan = draw(random, resource, workload.extra_disk_mib) if workload else held_removal.PLANS[workload_name]
    if workload and plan.held_level:
        plan = replace(plan, held_level=max(plan.held_level, workload.level_min))
    started, directory = time.monotonic(), Path(tempfile.mkdtemp(prefix="exhaustion-"))
    findings: list[str] = []
    summary = "not completed"
    with ExitStack() as stack:
        try:
            cluster = Cluster(directory, stack, plan)
            cluster.start(workload.flags(cluster) if workload else [])
            if not workload:
                summary = held_removal.run(plan, random, cluster, findings)
            elif resource is Resource.FOLLOWER_DISK:
                summary = small_follower.run(workload, plan, random, cluster, findings)
            else:
                summary = Scenario(workload, plan, random, cluster, findings).run()
        except Exception:
            findings.append(traceback.format_exc(limit=4, chain=False)[:4000])
    lines = [f"{name}: {'FAILED' if findings else 'passed'} in {time.monotonic() - started:.0f} s ({plan}; {summary})"]
    if findings:
        lines += [*dict.fromkeys(findings), f"server logs: {directory}; to repeat: run.sh --seed {seed} {name}"]
    else:
        shutil.rmtree(directory)
    print("\n    ".join(lines))
    return not findings


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"Workloads: {', '.join([*WORKLOADS, *held_removal.PLANS])}.")
    parser.add_argument("--seed", type=int, default=SystemRandom().randrange(1 << 32))
    parser.add_argument("--jobs", type=int, default=3, help="scenarios that run in parallel")
    parser.add_argument("names", nargs="*", help="a workload, a resource (disk, follower_disk, descriptors), or WORKLOAD/RESOURCE")
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}")
    names = {
        (it, resource): {it, resource, f"{it}/{resource}"}
        for resource in Resource
        for it in (small_follower.WORKLOAD_NAMES if resource is Resource.FOLLOWER_DISK else WORKLOADS)
    }
    names |= {(it, Resource.DISK): {it, Resource.DISK, f"{it}/{Resource.DISK}"} for it in held_removal.PLANS}
    if unknown := set(arguments.names).difference(*names.values()):
        parser.error(f"unknown scenario: {', '.join(unknown)}")
    selected = [it for it in names if not arguments.names or names[it] & set(arguments.names)]
    with ProcessPoolExecutor(arguments.jobs) as pool:
        outcomes = [pool.submit(passes, arguments.seed, *it) for it in selected]
    passed = sum(it.result() for it in outcomes)
    print(f"{passed} of {len(selected)} scenarios passed (seed {arguments.seed})")
    sys.exit(passed < len(selected))


if __name__ == "__main__":
    main()
