#!/usr/bin/env python3
"""Runs the benchmarks of the manual several times, and prints each one's report with the median of every number.

The output of each run is kept under the commit's name, so an interrupted measurement continues where it stopped. Run it on an idle
machine, with a Python that has pymongo. MONGOD names a MongoDB 7.0, MINIO a MinIO, TPCC a checkout of py-tpcc, and WAL_DIR the soak
test's WAL disk; a benchmark that lacks one of them is reported and skipped.
"""

import argparse
import os
import re
import shlex
import statistics
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BENCHMARKS = {
    "mongodb": "{bin}/compare mongodb --mongod {MONGOD} --scale 1",
    "mongodb-large": "{bin}/compare mongodb --mongod {MONGOD} --scale 10 --only Queries: --only Loading --only 'point read'",
    "tpcc": "{python} {here}/tpcc.py {TPCC} --mongod {MONGOD} --seconds 20",
    "search": "bash {here}/search/run.sh",
    "etcd": "bash {here}/compare.sh --rounds 2 --seconds 2 --etcd-connections 2",
    "failover": "{bin}/failover --kills 100",
    "regions": "{bin}/regions {bin}/cstore --round-trip-ms 80 --layout three",
    "restart": "{bin}/compare restart --documents 1000000",
    "soak": "{bin}/compare soak --logs-dir {WAL_DIR} --gib 2 --capacity-seconds 120 --seconds 300",
    "snapshot": "{bin}/compare catch-up --seconds 5",
    "catch-up": "{bin}/compare catch-up --seconds 5 --from-wal --writes 300000",
    "backup": "{bin}/compare backup",
    "continuous-backup": "env MINIO={MINIO} {python} {here}/continuous_backup.py --rounds 1",
    "large": "{python} {here}/large.py --gb 20 --minutes 30 --mongod {MONGOD}",
    "layouts": "{bin}/compare layouts",
    "sqlite": "{bin}/compare_sqlite",
}
NUMBER = re.compile(r"\d+(?:,\d{3})*(?:\.\d+)?")


def medians(reports: list[str]) -> str:
    """Merges the lines that differ only in their numbers. A line that some run lacks, or has in another unit, is marked."""
    versions: dict[tuple[str, int], list[str]] = defaultdict(list)
    for report in reports:
        seen: dict[str, int] = defaultdict(int)
        for line in report.splitlines():
            shape = " ".join(NUMBER.sub("#", line).split())
            seen[shape] += 1
            versions[shape, seen[shape]].append(line)
    merged = []
    for lines in versions.values():
        columns = zip(*(NUMBER.findall(line) for line in lines), strict=True)
        middle = [statistics.median_low((float(it.replace(",", "")), it) for it in column)[1] for column in columns]
        text = "".join(part + number for part, number in zip(NUMBER.split(lines[0]), [*middle, ""], strict=True))
        merged.append(text if len(lines) == len(reports) else f"{text}   [{len(lines)} of {len(reports)} runs]")
    return "\n".join(merged)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"default: all of {', '.join(BENCHMARKS)}")
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - set(BENCHMARKS):
        parser.error(f"unknown benchmarks: {', '.join(sorted(unknown))}")
    subprocess.run(shlex.split("cargo build --release -p cstore -p benchmarks -F benchmarks/bench"), cwd=ROOT, check=True)
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
    commit = subprocess.check_output(["git", "describe", "--always", "--dirty"], cwd=ROOT, text=True).strip()
    results = target / "published" / commit
    results.mkdir(parents=True, exist_ok=True)
    values = {**os.environ, "bin": target / "release", "here": ROOT / "testing/benchmarks", "python": sys.executable}
    is_complete = True
    for name in arguments.names or BENCHMARKS:
        files = [results / f"{name}-{run}.txt" for run in range(arguments.runs)]
        try:
            command = [word.format_map(values) for word in shlex.split(BENCHMARKS[name])]
            for file in files:
                if not file.exists():
                    file.write_text(subprocess.check_output(command, cwd=ROOT, text=True))
            report = medians([file.read_text() for file in files])
        except KeyError as variable:
            report, is_complete = f"skipped: set {variable}", False
        except subprocess.CalledProcessError as error:
            report, is_complete = f"{error.output}failed with exit code {error.returncode}", False
        print(f"## {name}, at {commit}\n\n{report}\n", flush=True)
    return 0 if is_complete else 1


if __name__ == "__main__":
    sys.exit(main())
