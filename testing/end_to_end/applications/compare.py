"""Runs each application's scenario against mongod and cstore, and records the results. Fails on an unexpected result."""

import argparse
import difflib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Any

import page
import servers
from catalog import APPLICATIONS, Application

_SCENARIO_SECONDS_MAX = 600
# Lines where MongoDB's result is wrong or does not apply, and the result that cstore must print instead.
_CORRECTIONS = {
    # `$nearSphere` on a `2d` index misses points beyond the antimeridian, which `$centerSphere` finds.
    'withinMiles across the antimeridian ["Apia"]': 'withinMiles across the antimeridian ["Suva","Apia"]',
    # There is no sharding, and so no role for it.
    'info roles ["clerk", "dbAdmin", "dbOwner", "enableSharding", "read", "readWrite", "userAdmin"]':
        'info roles ["clerk", "dbAdmin", "dbOwner", "read", "readWrite", "userAdmin"]',
}
# Options that name a storage format or library version, and options that the servers list differently when they have their default.
_VERSION_OPTIONS = ("v", "2dsphereIndexVersion", "textIndexVersion", "version")
_DEFAULT_OPTIONS = (("validationLevel", "strict"), ("validationAction", "error"))


@dataclass(frozen=True)
class Target:
    name: str
    server: servers.Server
    program: Path
    """Starts another such server when given mongod's flags."""


@dataclass(frozen=True)
class Result:
    text: str
    is_expected: bool


def installed_version(application: Application, work: Path) -> str:
    if application.script.endswith(".py"):
        paths = [str(path) for path in (work / application.environment).glob("lib/*/site-packages")]
        return next(iter(metadata.distributions(name=application.package, path=paths))).version
    return str(json.loads((work / "node_modules" / application.package / "package.json").read_text())["version"])


def command_of(name: str, target: Target, work: Path) -> list[str | Path]:
    application = APPLICATIONS[name]
    uri = f"mongodb://{target.server.require({'hello': 1}, 'admin')['me']}/{name}"
    arguments: list[str | Path] = [target.program] if application.starts_servers else [uri, application.package]
    if application.script.endswith(".py"):
        return [work / application.environment / "bin" / "python", Path(__file__).with_name(application.script), *arguments]
    return ["node", work / application.script, *arguments]


def rows(server: servers.Server, command: dict[str, Any], database: str) -> list[Any]:
    if isinstance(found := server.rows(command, database), servers.Failure):
        raise RuntimeError(f"{command} failed: {found.message}")
    return found


def significant(options: dict[str, Any]) -> dict[str, Any]:
    return {
        name: significant(value) if name == "collation" else value
        for name, value in sorted(options.items())
        if name not in _VERSION_OPTIONS and (name, value) not in _DEFAULT_OPTIONS
    }


def schema(server: servers.Server, database: str) -> list[str]:
    """Describes collections and indexes, because applications often ignore a failure to create them."""
    lines = []
    for collection in rows(server, {"listCollections": 1}, database):
        if collection["name"].startswith("system."):
            continue
        indexes = [] if collection["type"] == "view" else rows(server, {"listIndexes": collection["name"]}, database)
        for options in (collection["options"], *indexes):
            line = f"{collection['type']} {collection['name']} {json.dumps(significant(options), default=str)}"
            # Some applications name collections after generated ids.
            lines.append(re.sub(r"[0-9a-f]{24}", "ID", line))
    return sorted(lines)


def run_scenario(name: str, target: Target, work: Path) -> list[str] | None:
    """Returns the printed lines and the resulting schema, or None after reporting a failure."""
    output, log = (work / "results" / f"{name}.{target.name}.{suffix}" for suffix in ("txt", "log"))
    with output.open("w") as stdout, log.open("w") as stderr:
        # A process group of its own lets us stop the workers that a failed scenario leaves behind.
        process = subprocess.Popen(command_of(name, target, work), cwd=work, stdout=stdout, stderr=stderr, start_new_session=True)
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
        return lines + schema(target.server, name)
    print(f"--- {name} on {target.name}: {failure or 'no output'}; see {log}\n{log.read_text()[-1500:]}", flush=True)
    return None


def compare(name: str, mongod: Target, cstore: Target, work: Path) -> Result:
    application = APPLICATIONS[name]
    if (expected := run_scenario(name, mongod, work)) is None:
        return Result("**not tested**: the scenario fails on MongoDB", False)
    if (actual := run_scenario(name, cstore, work)) is None:
        known = application.known_failure
        if known and known.error in (work / "results" / f"{name}.{cstore.name}.log").read_text():
            return Result(f"**fails**: {known.cause}", True)
        return Result("**fails**", False)
    corrected = [_CORRECTIONS.get(line, line) for line in expected]
    if actual == corrected:
        count = sum(line in _CORRECTIONS for line in expected)
        return Result(f"same, except {count} intended difference" if count else "same", not application.known_failure)
    changes = difflib.unified_diff(corrected, actual, f"{name} on mongod", f"{name} on cstore", n=0, lineterm="")
    print(*changes, sep="\n", flush=True)
    return Result("**different**", False)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mongod", required=True, type=Path, help="path of mongod")
    parser.add_argument("--cstore", required=True, type=Path, help="path of cstore")
    parser.add_argument("--work", required=True, type=Path, help="directory of the installed applications")
    parser.add_argument("names", nargs="*", metavar="APP", help=f"{', '.join(APPLICATIONS)} (default: all)")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in APPLICATIONS]:
        parser.error(f"unknown application {unknown[0]}; choose from {', '.join(APPLICATIONS)}")
    work = arguments.work.resolve()
    (work / "results").mkdir(exist_ok=True)
    # Unwinding stops the servers and removes their data.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    all_expected = True
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None) as directory,
        servers.mongod(str(arguments.mongod), Path(directory)) as mongod_server,
        servers.cstore(str(arguments.cstore), Path(directory)) as cstore_server,
    ):
        mongod = Target("mongod", mongod_server, arguments.mongod.resolve())
        cstore = Target("cstore", cstore_server, work / "mongod")
        cstore.program.unlink(missing_ok=True)
        cstore.program.symlink_to(arguments.cstore.resolve())
        reference = mongod_server.require({"buildInfo": 1})["version"]
        # The page states that its results are relative to MongoDB 8.0.
        updates_page = reference.startswith("8.0.")
        print(f"MongoDB {reference}; output in {work / 'results'}; {page.PATH} is {'' if updates_page else 'not '}updated")
        for name in dict.fromkeys(arguments.names or APPLICATIONS):
            result, version = compare(name, mongod, cstore, work), installed_version(APPLICATIONS[name], work)
            print(f"{name:16}{version:10}{result.text.replace('**', '')}", flush=True)
            if updates_page:
                page.record(name, version, result.text)
            all_expected &= result.is_expected
    return 0 if all_expected else 1


if __name__ == "__main__":
    sys.exit(main())
