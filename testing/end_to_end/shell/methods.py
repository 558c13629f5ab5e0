"""Compares every method and option of `cstore shell` with mongosh: the result, the output and the commands that the server receives.

In `cases/`, a line `== EXPRESSION` names an object, and each of its members must occur in the lines below it. Such a line is
the body of an arrow function, and indented lines continue it. With `VALUE`, it runs for each value of mongosh_fixtures.js.
With `OPTIONS(...)`, it runs for each listed option, where the name of an interface stands for the options that mongosh's
driver declares in it. A comment can say:
  varies                 compare the names and types in the result, not its values
  other commands         the shells obtain the result in different ways
  last command           mongosh first looks for encrypted fields
  first command          mongosh also reads from a new change stream at once
  own process            compare the exit code
  differs[ for A B]: why both shells succeed, with different results, on purpose

one_sided.txt lists the cases that fail in only one shell; --accept rewrites it. Start this script with methods.sh.
"""

import argparse
import difflib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path

import harness
from compare import MONGOSH_SETTINGS
from harness import Document
from outcomes import comparable
from recorder import Recorder

HERE = Path(__file__).parent
ONE_SIDED = HERE / "one_sided.txt"
OPTIONS = re.compile(r"OPTIONS\(([\w ]+)\)")
# The driver inherits these from the package bson.
BSON_OPTIONS = "bsonRegExp checkKeys fieldsAsRaw ignoreUndefined promoteBuffers promoteLongs promoteValues serializeFunctions useBigInt64"
INTERNAL_OPTIONS = {"willRetryWrite"}
USES_SERVER = re.compile(r"\b(c|db|rs|sh|bulk|capped|changed|connected|converted|inSession|show|connect|Mongo)[.(]")
# The outcomes of a case, by the name of the value or option.
Outcomes = dict[str, Document]


@dataclass(frozen=True)
class Case:
    owner: str
    code: str
    note: str

    def may_differ(self, sample: str) -> bool:
        return any(not names or sample in names.split() for names in re.findall(r"differs(?: for ([\w ]+))?: \S", self.note))


def read_cases() -> list[Case]:
    cases, owner = [], ""
    for path in sorted(HERE.glob("cases/*.txt")):
        for line in filter(None, re.sub(r"\n +", " ", path.read_text()).splitlines()):
            if line.startswith("== "):
                owner = line[3:]
            else:
                code, _, note = line.partition(" // ")
                cases.append(Case(owner, code, note))
    return cases


def options_of(name: str, declarations: str) -> set[str]:
    """The options of one of the driver's interfaces, including those of its parents that it omits."""
    if not name[0].isupper():
        return {name}
    found = re.search(rf"^export declare interface {name}\b([^\n]*)\{{\n(.*?)^\}}", declarations, re.S | re.M)
    assert found, f"the driver has no interface {name}"
    parents = BSON_OPTIONS.split() if name == "BSONSerializeOptions" else re.findall(r"\b[A-Z]\w+Options\b", found[1])
    return set(re.findall(r"^    '?(\w+)'?\?", found[2], re.M)).union(*(options_of(it, declarations) for it in parents))


class Shell:
    def __init__(self, command: list[str], recorder: Recorder, work: Path, declarations: str) -> None:
        self.command, self.recorder, self.work, self.declarations = command, recorder, work, declarations

    def execute(self, script: str) -> "subprocess.CompletedProcess[str]":
        (self.work / "script.js").write_text(script)
        address = self.recorder.address
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.work), "TZ": "UTC", "ADDRESS": address}
        return subprocess.run([*self.command, address, "--quiet", "script.js"], cwd=self.work, env=environment, input="secret\n",
                              capture_output=True, text=True, timeout=900, check=False)

    def statement(self, number: int, case: Case) -> str:
        samples: str | list[str] | None = "values" if re.search(r"\bVALUE\b", case.code) else None
        if found := OPTIONS.search(case.code):
            samples = sorted({option for name in found[1].split() for option in options_of(name, self.declarations)} - INTERNAL_OPTIONS)
        arguments = json.dumps([number, samples, bool(USES_SERVER.search(case.code))])[1:-1]
        return f"run({arguments}, VALUE => {OPTIONS.sub('VALUE', case.code)});\n"

    def run(self, cases: list[Case]) -> list[Outcomes]:
        outcomes: list[Outcomes] = [{} for _ in cases]
        script = (HERE / "mongosh_fixtures.js").read_text()
        for number, case in enumerate(cases):
            if "own process" in case.note:
                outcomes[number][""] = {"result": self.execute(case.code).returncode, "output": "", "commands": []}
            else:
                script += self.statement(number, case)
        done = self.execute(script + "run(-1, null, true, () => {});")
        assert done.returncode == 0, f"{self.command[0]} failed: {done.stdout[-1000:]}{done.stderr[-1000:]}"
        commands = self.recorder.take()
        for output, text in re.findall(r"(.*?)@outcome (.*?)\n", done.stdout, re.S)[:-1]:
            outcome = json.loads(text)
            position, _, sample = outcome["key"].partition(" ")
            outcomes[int(position)][sample] = outcome | {"output": output, "commands": commands.get(outcome["key"], [])}
        assert all(outcomes), f"{self.command[0]} stopped early: {done.stdout[-1000:]}"
        return outcomes


def uncompared(shell: Shell, cases: list[Case]) -> list[str]:
    """The exposed names that no case of their owner uses."""
    listing = "JSON.stringify(vm.runInNewContext('Object.getOwnPropertyNames(globalThis)'))"
    standard = subprocess.check_output(["node", "--print", listing], text=True)
    code: dict[str, str] = defaultdict(str)
    for case in cases:
        code[case.owner] += f" {case.code}"
    done = shell.execute(f"{(HERE / 'mongosh_surface.js').read_text()}printSurface({json.dumps(list(code))}, {standard})")
    assert done.returncode == 0, done.stderr
    names = [(owner, name) for owner, members in json.loads(done.stdout).items() for name in members]
    print(f"the shell exposes {len(names)} names")
    return [f"no case for {owner}.{name}" for owner, name in names
            if not re.search((r"[^\w.]" if owner == "globalThis" else r"\.") + re.escape(name) + r"\b", code[owner])]


def verdict(theirs: Document, ours: Document) -> str:
    if theirs == ours or ("error" in theirs and "error" in ours and "client" in (theirs["error"], ours["error"])):
        return "same"
    if ("error" in theirs) == ("error" in ours):
        return "different"
    return "fails only here" if "error" in ours else "fails only in mongosh"


def judge(cases: list[Case], reference: list[Outcomes], actual: list[Outcomes]) -> tuple[list[str], list[str]]:
    """Returns the failures, and the lines of one_sided.txt."""
    failures, one_sided, counts = [], [], Counter[str]()
    for case, all_theirs, all_ours in zip(cases, reference, actual, strict=True):
        samples = defaultdict(list)
        for sample in all_theirs:
            theirs, ours = (comparable(it[sample], case.note) for it in (all_theirs, all_ours))
            kind = verdict(theirs, ours)
            samples[kind].append(sample)
            counts[kind] += 1
            if kind == "different" and not case.may_differ(sample):
                failures.append(f"{case.code} {sample}\n  mongosh: {theirs}\n  cstore:  {ours}")
            elif kind != "different" and case.may_differ(sample):
                failures.append(f"{case.code} {sample}\n  no longer differs")
        lines = [f"    {kind} {' '.join(names)}".rstrip() for kind, names in sorted(samples.items()) if kind.startswith("fails")]
        one_sided += [case.code, *lines] if lines else []
    print(f"{counts.total()} comparisons: {', '.join(f'{count} {kind}' for kind, count in counts.most_common())}")
    return failures, one_sided


def prepare(work: Path) -> None:
    for name, text in {".mongodb/mongosh/config": json.dumps(MONGOSH_SETTINGS), "tree/a": "", "tree/b/c": ""}.items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("modules", type=Path, help="the node_modules directory that has mongosh")
    parser.add_argument("--accept", action="store_true", help="rewrite one_sided.txt")
    arguments = parser.parse_args()
    cases, cstore = read_cases(), os.environ["CSTORE"]
    declarations = (arguments.modules / "mongodb/mongodb.d.ts").read_text()
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        prepare(work)
        with harness.cstore(cstore, work / "data") as server:
            server.wait_until()
            recorder = Recorder(server.port)
            ours = Shell([cstore, "shell"], recorder, work, declarations)
            theirs = Shell([str(arguments.modules / ".bin/mongosh")], recorder, work, declarations)
            failures, one_sided = judge(cases, theirs.run(cases), ours.run(cases))
            failures += uncompared(ours, cases)
    if arguments.accept:
        ONE_SIDED.write_text("\n".join(one_sided) + "\n")
    failures += difflib.unified_diff(ONE_SIDED.read_text().splitlines(), one_sided, ONE_SIDED.name, "this run", lineterm="")
    print("\n".join(failures) or "every difference is intended")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
