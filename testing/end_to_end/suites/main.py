"""Runs PyMongo's integration tests against a three-member cluster, and compares their failures with expected_failures.txt."""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path
from xml.etree import ElementTree

from harness import Server

# test_client.py and test_retryable_writes.py connect to other hosts.
SUITES = """
    collection cursor bulk client_bulk_write database collation crud_unified collection_management comment custom_types raw_bson
    create_entities examples change_stream retryable_writes_unified retryable_reads retryable_reads_unified command_monitoring
    monitoring read_preferences read_concern read_write_concern_spec causal_consistency session sessions_unified run_command
    versioned_api versioned_api_integration unified_format transactions transactions_unified
""".split()
_SUITE_SECONDS_MAX = 1200


@contextmanager
def cluster(cstore: Path, log: Path) -> Iterator[None]:
    """Each suite gets a new cluster, because a failed test can leave a fail point enabled."""
    with tempfile.TemporaryDirectory() as directory:
        dev = Server([cstore, "dev", "--data-dir", f"{directory}/data", "--", "--enable-test-commands"], log)
        try:
            dev.wait_for("the cluster", lambda: any(line.startswith("ready") for line in dev.log().splitlines()))
            yield
        finally:
            dev.stop()


def outcomes(name: str, cstore: Path, work: Path) -> dict[str, str]:
    """Maps each test of a suite to `passed`, `failed` or `skipped`."""
    report = work / "results" / f"{name}.xml"
    report.unlink(missing_ok=True)
    pytest = [sys.executable, "-m", "pytest", "-q", "--timeout=180", "-o", "addopts=", "-o", "log_cli=false"]
    with cluster(cstore, report.with_suffix(".cluster.log")), report.with_suffix(".log").open("w") as log:
        status = subprocess.run(
            [*pytest, f"--junitxml={report}", "-m", "default", f"test/test_{name}.py"],
            cwd=work,
            env={**os.environ, "DB_IP": "127.0.0.1", "DB_PORT": "27017"},
            stdout=log,
            stderr=log,
            timeout=_SUITE_SECONDS_MAX,
            check=False,
        ).returncode
    if status not in (0, 1):
        raise RuntimeError(f"pytest exited with status {status}; see {log.name}")
    found = {}
    for case in ElementTree.parse(report).iter("testcase"):
        tags = {child.tag for child in case}
        outcome = "failed" if tags & {"failure", "error"} else "skipped" if "skipped" in tags else "passed"
        found[f"{case.get('classname', '').removeprefix('test.')}.{case.get('name')}"] = outcome
    if status == 1 and "failed" not in found.values():
        raise RuntimeError(f"pytest failed outside any test; see {log.name}")
    return found


def differences(results: dict[str, str], expected: list[str]) -> Iterator[str]:
    for test, outcome in results.items():
        listed = [line for line in expected if fnmatchcase(test, line.removeprefix("? "))]
        if outcome == "failed" and not listed:
            yield f"unexpected failure: {test}"
        elif outcome == "passed" and any(not line.startswith("? ") for line in listed):
            yield f"listed as a failure, but passes: {test}"
    counts = Counter(results.values())
    if counts["passed"] <= counts["skipped"]:
        yield "most tests did not run"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cstore", required=True, type=Path, help="path of cstore")
    parser.add_argument("--work", required=True, type=Path, help="directory of the unpacked source package")
    parser.add_argument("names", nargs="*", metavar="SUITE", help=f"{', '.join(SUITES)} (default: all)")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in SUITES]:
        parser.error(f"unknown suite {unknown[0]}; choose from {', '.join(SUITES)}")
    work = arguments.work.resolve()
    (work / "results").mkdir(exist_ok=True)
    lines = Path(__file__).with_name("expected_failures.txt").read_text().splitlines()
    expected = [line for line in lines if line and not line.startswith("#")]
    # Unwinding stops the cluster and removes its data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    print(f"passed/failed/skipped; output in {work / 'results'}", flush=True)
    totals: Counter[str] = Counter()
    is_as_expected = True
    for name in arguments.names or SUITES:
        results = outcomes(name, arguments.cstore.resolve(), work)
        counts = Counter(results.values())
        totals += counts
        found = list(differences(results, expected))
        print(f"{name:40}{counts['passed']}/{counts['failed']}/{counts['skipped']}", *found, sep="\n  ", flush=True)
        is_as_expected &= not found
    print(f"{'total':40}{totals['passed']}/{totals['failed']}/{totals['skipped']}")
    return 0 if is_as_expected else 1


if __name__ == "__main__":
    sys.exit(main())
