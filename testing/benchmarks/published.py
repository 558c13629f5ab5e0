#!/usr/bin/env python3
"""Runs the benchmarks of the manual, and prints each one's report with the median of every number over at least three runs.

The output of each run is kept in target/published, under the server's checksum, so an interrupted measurement continues where it stopped.
Delete a benchmark's files there after changing it.

Run this on an idle machine, as root, with iproute2, npm, micromamba and a Python that has pymongo; etcd is installed if it is missing.
MONGOD names a MongoDB 7.0, MINIO a MinIO, and TPCC a checkout of py-tpcc; a benchmark that lacks one of them is reported and skipped.
"""

import argparse
import hashlib
import json
import os
import re
import shlex
import statistics
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
BENCHMARKS = {
    "mongodb": "{bin}/compare mongodb --mongod {MONGOD} --output {output} --scale 1",
    "mongodb-large": "{bin}/compare mongodb --mongod {MONGOD} --output {output} --scale 10 --only Loading --only 'point read'",
    "tpcc": "{python} {here}/tpcc.py {TPCC} --mongod {MONGOD} --seconds 20",
    "vector-search": "env CSTORE={bin}/cstore bash {here}/search/run.sh --only vectors",
    "text-search": "env CSTORE={bin}/cstore bash {here}/search/run.sh --only text",
    "etcd": "bash {here}/compare.sh --rounds 3 --seconds 2 --etcd-connections 2",
    "failover": "{bin}/failover --kills 100",
    "regions": "{bin}/regions {bin}/cstore --round-trip-ms 80 --layout three",
    "restart": "{bin}/compare restart --documents 1000000",
    "snapshot": "{bin}/compare catch-up --seconds 5",
    "backup": "{bin}/compare backup",
    "continuous-backup": "env MINIO={MINIO} {python} {here}/continuous_backup.py --rounds 1",
    "sqlite": "{bin}/compare_sqlite",
}
# These repeat each measurement at least three times themselves, and report its median.
RUN_ONCE = {"etcd", "failover", "regions", "restart", "sqlite"}
# The failover benchmark exits with this code if it misses a target or a write fails. Its report says which, so it is kept.
TARGET_MISSED = 2
NUMBER = re.compile(r"\d+(?:,\d{3})*(?:\.\d+)?")


def medians(reports: list[str]) -> str:
    """Merges the lines that differ only in their numbers. A line that some run lacks, or has in another unit, is marked."""
    versions: dict[tuple[str, int], list[str]] = defaultdict(list)
    for report in reports:
        seen: dict[str, int] = defaultdict(int)
        # Indented lines are details of one run, such as a server's log.
        for line in (it for it in report.splitlines() if not it.startswith("    ")):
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


def median_comparison(files: list[Path], compare: Path, output: Path) -> str:
    """Merges runs of `compare mongodb`, and draws their chart. A row comes whole from one run, so that its ratio matches its times."""
    runs = [json.loads(file.with_suffix(".json").read_text())[0] for file in files]

    def ratio(row: dict[str, Any]) -> float:
        return float(row["cstore"]["measured"]["time_ms"] / row["mongodb"]["measured"]["time_ms"])

    rows = [sorted(versions, key=ratio)[len(runs) // 2] for versions in zip(*(run["rows"] for run in runs), strict=True)]
    footprints = {
        system: {key: statistics.median_low(run["footprints"][system][key] for run in runs) for key in sizes}
        for system, sizes in runs[0]["footprints"].items()
    }
    merged = output.with_suffix(".json")
    merged.write_text(json.dumps([{**runs[0], "rows": rows, "footprints": footprints}]))
    return subprocess.check_output([compare, "mongodb", "--from", merged, "--output", output], text=True)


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
    results = target / "published" / hashlib.sha256((target / "release/cstore").read_bytes()).hexdigest()[:12]
    results.mkdir(parents=True, exist_ok=True)
    values = {**os.environ, "bin": target / "release", "here": ROOT / "testing/benchmarks", "python": sys.executable}
    is_complete = True
    for name in arguments.names or BENCHMARKS:
        files = [results / f"{name}-{run}.txt" for run in range(1 if name in RUN_ONCE else arguments.runs)]
        try:
            for file in files:
                if not file.exists():
                    command = [word.format_map({**values, "output": file.with_suffix("")}) for word in shlex.split(BENCHMARKS[name])]
                    done = subprocess.run(command, cwd=ROOT, text=True, stdout=subprocess.PIPE, check=False)
                    if (name, done.returncode) != ("failover", TARGET_MISSED):
                        done.check_returncode()
                    file.write_text(done.stdout)
            if name.startswith("mongodb"):
                report = median_comparison(files, target / "release/compare", results / name)
            else:
                report = medians([file.read_text() for file in files])
        except KeyError as variable:
            report, is_complete = f"skipped: set {variable}", False
        except subprocess.CalledProcessError as error:
            report, is_complete = f"{error.output}failed with exit code {error.returncode}", False
        print(f"## {name}, at {commit}\n\n{report}\n", flush=True)
    return 0 if is_complete else 1


if __name__ == "__main__":
    sys.exit(main())
