"""Runs cstore, under the names of MongoDB's four tools, beside those tools on generated data, files, flags and connection strings.

Each seed gives one case of each family. MongoDB's tools on MongoDB set the expectation. Our tools on MongoDB, our tools on cstore and
MongoDB's tools on cstore must then give the same exit codes, files and stored data, unless intended.py lists the difference.
"""

import argparse
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random

import bson

import dumps
import dumps_legacy
import dumps_oplog
import exports
import imports
from case import TOOLS, Case, Difference, Family, Trial
from harness import Document
from intended import RULES
from servers import Server, serving

FAMILIES: dict[str, Family] = {
    "json": imports.json_files,
    "tables": imports.tables,
    "write_modes": imports.write_modes,
    "exports": exports.exports,
    "connections": exports.connections,
    "dump": dumps.dump,
    "restore": dumps.restore,
    "old_definitions": dumps_legacy.old_definitions,
    "oplog": dumps_oplog.oplog,
}
DOCS = Path(__file__).resolve().parents[3] / "docs"


def observe(case: Case, maker: str, server: Server, programs: dict[str, Path]) -> tuple[Trial, Document]:
    server.reset()
    with tempfile.TemporaryDirectory() as directory:
        trial = Trial(maker, server, Path(directory), programs)
        return trial, case.observe(trial)


def shown(value: object) -> str:
    if isinstance(value, bytes) and int.from_bytes(value[:4], "little") == len(value) and bson.is_valid(value):
        return ascii(bson.decode(value, bson.CodecOptions(datetime_conversion=bson.DatetimeConversion.DATETIME_MS)))
    return ascii(value)


def explain(difference: Difference, reference: Trial) -> Iterator[str]:
    yield difference.case.description
    for name in difference.names():
        expected, actual = difference.expected.get(name), difference.actual.get(name)
        if isinstance(expected, list) and isinstance(actual, list) and sorted(map(repr, expected)) != sorted(map(repr, actual)):
            yield f"{name}: {len(actual)} instead of {len(expected)}"
            yield from [f"  missing:    {shown(it)[:500]}" for it in expected if it not in actual][:2]
            yield from [f"  unexpected: {shown(it)[:500]}" for it in actual if it not in expected][:2]
        else:
            yield f"{name}: {shown(actual)[:500]} instead of {shown(expected)[:500]}"
    for title, trial in (("expected", reference), ("actual", difference.trial)):
        yield from (f"{title}: {line}" for entry in trial.log for line in entry.splitlines())


def undocumented() -> Iterator[str]:
    for rule in RULES:
        if " ".join(rule.quote.split()) not in " ".join((DOCS / rule.manual).read_text().split()):
            yield f"docs/{rule.manual} does not say {rule.quote!r} ({rule.reason})"


def compare(name: str, seed: int, servers: tuple[Server, Server], programs: dict[str, Path]) -> str:
    """Prints the first unintended difference of a case, and returns the case's outcome."""
    mongod, cstore = servers
    case = FAMILIES[name](Random(f"{name} {seed}"))
    reference, expected = observe(case, "MongoDB", mongod, programs)
    outcome = "equal"
    for maker, server in (("cstore", mongod), ("cstore", cstore), ("MongoDB", cstore)):
        trial, actual = observe(case, maker, server, programs)
        if actual == expected:
            continue
        difference = Difference(name, case, trial, expected, actual)
        rule = next((it for it in RULES if it.matches(difference)), None)
        if rule is None:
            title = f"--family {name} --seeds {seed}..{seed + 1}: {maker}'s tools on {server.name}"
            print(title, *explain(difference, reference), sep="\n    ", flush=True)
            return "FAILED"
        outcome = f"intended: {rule.reason}"
    return outcome


def seed_range(text: str) -> range:
    start, end = text.split("..")
    return range(int(start), int(end))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--cstore", "--mongod", "--tools"):
        parser.add_argument(name, type=lambda path: Path(path).absolute(), required=True)
    parser.add_argument("--seeds", type=seed_range, default=range(10), metavar="A..B", help="from A up to, but not including, B")
    parser.add_argument("--family", action="append", choices=FAMILIES, help="run only this family; can be repeated")
    args = parser.parse_args()
    failures = list(undocumented())
    outcomes: Counter[tuple[str, str]] = Counter()
    with tempfile.TemporaryDirectory() as temporary:
        (links := Path(temporary) / "links").mkdir()
        for name in (*TOOLS, "mongod"):
            (links / name).symlink_to(args.cstore)
        programs = {"MongoDB": args.tools, "cstore": links}
        with serving("mongod", args.mongod, links.parent) as mongod, serving("cstore", links / "mongod", links.parent) as cstore:
            for seed in args.seeds:
                for name in args.family or FAMILIES:
                    outcomes[name, compare(name, seed, (mongod, cstore), programs)] += 1
    print(*failures, *(f"{count:5} {name}: {outcome}" for (name, outcome), count in sorted(outcomes.items())), sep="\n")
    sys.exit(bool(failures) or not outcomes or any(outcome == "FAILED" for _, outcome in outcomes))


if __name__ == "__main__":
    main()
