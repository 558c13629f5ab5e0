"""Measures write latency while one of three members is slow. Start it with run.sh.

Fails if an acknowledged write is lost, a member exits, a scenario does not reach cstore, or cstore holds a needless election.
"""

import argparse
import math
import multiprocessing
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from threading import Barrier, BrokenBarrierError

from injection import Machines
from plot import draw
from systems import SYSTEMS
from trial import CONTROLS, FAULTS, SCENARIOS, Result, Trial, quantile

HEADINGS = [
    "Scenario      ", "System ", "Normal after", "Leader changes", "New terms", "Healthy p50, ms", "p50, ms", "p99, ms",
    "Failed", "Lost", "Events",
]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    for system in SYSTEMS:
        parser.add_argument(f"--{system}", type=Path, required=True, metavar="PROGRAM")
    parser.add_argument("--work-dir", type=Path, required=True, help="holds the data, and keeps the server logs and latency.svg")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--only", nargs="+", choices=["faults", "controls", *SCENARIOS], default=["faults", "controls"])
    parser.add_argument("--follower", action="store_true", help="inject the faults on a follower instead of the leader")
    parser.add_argument("--in-turn", action="store_true", help="run one system at a time, which takes longer")
    parser.add_argument("--seconds", type=int, default=15, help="duration of each fault (default: %(default)s)")
    parser.add_argument("--control-seconds", type=int, default=5, help="duration of each control (default: %(default)s)")
    arguments = parser.parse_args()
    if min(arguments.seconds, arguments.control_seconds) < 3:
        parser.error("a scenario must last at least 3 seconds")
    groups = {"faults": list(FAULTS), "controls": list(CONTROLS)}
    arguments.only = [name for group in arguments.only for name in groups.get(group, [group])]
    arguments.systems = [system for system in SYSTEMS if system in arguments.systems]
    for system in arguments.systems:
        if not shutil.which(program := getattr(arguments, system)):
            parser.error(f"{program} is not an executable file")
    return arguments


def run_trial(arguments: argparse.Namespace, name: str, system: str, barrier: Barrier) -> Result:
    """The barrier keeps one system's start and verification out of another's measurement."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=arguments.work_dir)))
        try:
            cluster = SYSTEMS[system](stack, Machines(SCENARIOS[name].resource), getattr(arguments, system), directory)
            trial = Trial(cluster, SCENARIOS[name], arguments.follower)
            phase = barrier.wait() / barrier.parties
            trial.measure(arguments.control_seconds if name in CONTROLS else arguments.seconds, phase)
            barrier.wait()
            trial.verify()
            return trial.result
        except BaseException:
            barrier.abort()
            raise
        finally:
            for log in directory.glob("*.log"):
                log.replace(arguments.work_dir / f"{name}-{system}-{log.name}")


def run_together(arguments: argparse.Namespace, name: str, systems: list[str]) -> dict[str, Result]:
    """Runs each system from a process of its own. A trial that fails is reported and has no result."""
    with multiprocessing.Manager() as manager, ProcessPoolExecutor(len(systems)) as pool:
        barrier = manager.Barrier(len(systems))
        trials = {system: pool.submit(run_trial, arguments, name, system, barrier) for system in systems}
    for system, trial in trials.items():
        if (error := trial.exception()) and not isinstance(error, BrokenBarrierError):
            print(f"{name}, {system}: {type(error).__name__}: {error}", file=sys.stderr)
    return {system: trial.result() for system, trial in trials.items() if not trial.exception()}


def print_row(*cells: object) -> None:
    print("|", " | ".join(str(cell).ljust(len(heading)) for cell, heading in zip(cells, HEADINGS, strict=True)), "|", flush=True)


def print_result(name: str, system: str, result: Result) -> None:
    if not result.events:
        recovery = "not reached"
    elif name in CONTROLS:
        recovery = ""
    else:
        recovery = "no recovery" if (seconds := result.recovery_seconds()) is None else f"{seconds:.1f} s"
    latencies = [quantile(result.healthy, 0.5), quantile(result.faulty, 0.5), quantile(result.faulty, 0.99)]
    times = ["failed" if math.isinf(latency) else f"{latency * 1000:.1f}" for latency in latencies]
    counts = [result.faulty.count(math.inf), result.lost, result.events]
    print_row(name, system, recovery, len(result.leader_changes), result.new_terms, *times, *counts)


def problem(name: str, system: str, result: Result | None, is_on_follower: bool) -> str | None:
    if result is None:
        return "the trial did not finish"
    if result.lost:
        return f"{result.lost} acknowledged writes were lost"
    if system == "cstore" and not result.events:
        return "the scenario did not reach the server"
    if system == "cstore" and result.new_terms and (name in CONTROLS or is_on_follower):
        return "an election was held although the leader had no fault"
    if name not in CONTROLS and quantile(result.healthy, 0.75) > 0.05:
        return "healthy writes took over 50 ms, which would hide a delay of 100 ms; run on an idle machine, or with --in-turn"
    return None


def main() -> int:
    arguments = parse_arguments()
    arguments.work_dir.mkdir(parents=True, exist_ok=True)
    for system in arguments.systems:
        print(f"{system}:", subprocess.check_output([getattr(arguments, system), "--version"], text=True).splitlines()[0])
    print_row(*HEADINGS)
    print_row(*("-" * len(heading) for heading in HEADINGS))
    plotted: dict[str, dict[str, Result]] = {}
    problems = []
    for name in arguments.only:
        # Systems that saturate the CPUs must take turns.
        takes_turns = arguments.in_turn or (name in CONTROLS and SCENARIOS[name].resource == "cpu")
        for systems in [[system] for system in arguments.systems] if takes_turns else [arguments.systems]:
            results = run_together(arguments, name, systems)
            for system in systems:
                if result := results.get(system):
                    print_result(name, system, result)
                if text := problem(name, system, result, arguments.follower):
                    problems.append(f"FAILED: {name}, {system}: {text}")
            if results and name not in CONTROLS:
                plotted.setdefault(name, {}).update(results)
    if plotted:
        path = arguments.work_dir / "latency.svg"
        path.write_text(draw(plotted, arguments.seconds, "a follower" if arguments.follower else "the leader"))
        print(f"\nPlot: {path}")
    for text in problems:
        print(text, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
