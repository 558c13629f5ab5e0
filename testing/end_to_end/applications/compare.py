"""Runs each application's scenario against mongod and cstore. Fails on an error or an unintended difference."""

import argparse
import difflib
import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

import servers

_SCENARIO_SECONDS_MAX = 180
_SAME = "same"
# Lines where MongoDB's result is wrong, and the result that cstore must print instead.
_CORRECTIONS = {
    # `$nearSphere` on a `2d` index misses points beyond the antimeridian, which `$centerSphere` finds.
    'withinMiles across the antimeridian ["Apia"]': 'withinMiles across the antimeridian ["Suva","Apia"]',
}


@dataclass(frozen=True)
class Application:
    package: str
    script: str
    """Takes a connection string with an unused database, and the package name."""

    def version(self, work: Path) -> str:
        if self.script.endswith(".py"):
            return metadata.version(self.package)
        return str(json.loads((work / "node_modules" / self.package / "package.json").read_text())["version"])

    def command(self, work: Path, uri: str) -> list[str | Path]:
        if self.script.endswith(".py"):
            return [sys.executable, Path(__file__).with_name(self.script), uri, self.package]
        return ["node", work / self.script, uri, self.package]


APPLICATIONS = {
    "celery": Application("celery", "celery_tasks.py"),
    "winston": Application("winston-mongodb", "winston_logs.mjs"),
    "winston5": Application("winston-mongodb-5", "winston_logs.mjs"),
    "socketio": Application("@socket.io/mongo-adapter", "socketio_events.mjs"),
    "langchain": Application("langchain-mongodb", "langchain_history.py"),
    "parse": Application("parse-server", "parse_places.mjs"),
    "eve": Application("eve", "eve_places.py"),
}


def run_scenario(name: str, server_name: str, server: servers.Server, work: Path) -> list[str] | None:
    """Returns the printed lines, or None after reporting a failure."""
    uri = f"mongodb://{server.require({'hello': 1}, 'admin')['me']}/{name}"
    output, log = (work / "results" / f"{name}.{server_name}.{suffix}" for suffix in ("txt", "log"))
    with output.open("w") as stdout, log.open("w") as stderr:
        # A process group of its own lets us stop the workers that a failed scenario leaves behind.
        command = APPLICATIONS[name].command(work, uri)
        process = subprocess.Popen(command, cwd=work, stdout=stdout, stderr=stderr, start_new_session=True)
        try:
            failure = f"exit status {status}" if (status := process.wait(_SCENARIO_SECONDS_MAX)) else None
        except subprocess.TimeoutExpired:
            failure = f"no result after {_SCENARIO_SECONDS_MAX} s"
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    lines = output.read_text().splitlines()
    if lines and not failure:
        return lines
    print(f"--- {name} on {server_name}: {failure or 'no output'}; see {log}\n{log.read_text()[-1500:]}", flush=True)
    return None


def compare(name: str, mongod: servers.Server, cstore: servers.Server, work: Path) -> str:
    if (expected := run_scenario(name, "mongod", mongod, work)) is None:
        return "FAILED on mongod"
    if (actual := run_scenario(name, "cstore", cstore, work)) is None:
        return "FAILED on cstore"
    corrected = [_CORRECTIONS.get(line, line) for line in expected]
    if actual == corrected:
        count = sum(line in _CORRECTIONS for line in expected)
        return f"{_SAME}, except {count} intended" if count else _SAME
    changes = difflib.unified_diff(corrected, actual, f"{name} on mongod", f"{name} on cstore", n=0, lineterm="")
    print(*changes, sep="\n", flush=True)
    return "DIFFERENT"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mongod", required=True, help="path of mongod")
    parser.add_argument("--cstore", required=True, help="path of cstore")
    parser.add_argument("--work", required=True, type=Path, help="directory of the installed applications")
    parser.add_argument("names", nargs="*", metavar="APP", help=f"{', '.join(APPLICATIONS)} (default: all)")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in APPLICATIONS]:
        parser.error(f"unknown application {unknown[0]}; choose from {', '.join(APPLICATIONS)}")
    work = arguments.work.resolve()
    (work / "results").mkdir(exist_ok=True)
    # Unwinding stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None) as directory,
        servers.mongod(arguments.mongod, Path(directory)) as mongod,
        servers.cstore(arguments.cstore, Path(directory)) as cstore,
    ):
        print(f"MongoDB {mongod.require({'buildInfo': 1})['version']}; output in {work / 'results'}", flush=True)
        results = {name: compare(name, mongod, cstore, work) for name in dict.fromkeys(arguments.names or APPLICATIONS)}
    print(f"\n{'Application':28}{'Version':10}Result")
    for name, result in results.items():
        print(f"{APPLICATIONS[name].package:28}{APPLICATIONS[name].version(work):10}{result}")
    return 0 if all(result.startswith(_SAME) for result in results.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
