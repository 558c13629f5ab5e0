"""Runs the forms on both servers, and reports each difference that listed.py does not explain."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from bson import Int64

import servers
from commands import forms, listed
from commands.forms import DATABASE, Form
from commands.listed import Exchange
from replies.fields import differing_fields, is_listed
from servers import Server
from values import Document, render, unordered

NAME = "commands"
_FIXTURES: list[Document] = [
    {"createIndexes": "c", "indexes": [{"key": {"k": 1}, "name": "k_1"}]},
    {"create": "capped", "capped": True, "size": 102400},
    {"create": "clustered", "clusteredIndex": {"key": {"_id": 1}, "unique": True}},
    {"create": "series", "timeseries": {"timeField": "t"}},
    {"create": "view", "viewOn": "c", "pipeline": []},
    {"insert": "fs.chunks", "documents": [{"_id": 1, "files_id": 1, "n": 0, "data": b"abc"}]},
    {"createIndexes": "fs.chunks", "indexes": [{"key": {"files_id": 1, "n": 1}, "name": "chunks"}]},
    {"createRole": "role", "privileges": [], "roles": []},
    {"createUser": "user", "pwd": "secret", "roles": [], "mechanisms": ["SCRAM-SHA-1"]},
]
# The commands whose forms can change the data of only one server, after which both start again from the fixtures. The contents
# are compared before each of them, because the reset would hide an earlier difference.
_MOVING_DATA = {"aggregate", "renameCollection"}
# Fields that differ between any two servers, and texts, which the family `errors` compares.
_VOLATILE = {"uuid", "userId", "processId", "counter", "connectionId", "localTime", "errmsg"}
_CURSOR_IDS = {"id", "cursorsKilled", "cursorsNotFound"}
_UNORDERED = {"roles", "inheritedRoles", "actions", "values", "users", "apiVersionErrors"}
# The values that are compared even in a form marked `types`. The only fields of compact's reply are sizes of files.
_EXACT = {
    "validate": {"ns", "valid", "repaired", "nrecords", "nIndexes", "nInvalidDocuments", "keysPerIndex", "indexDetails", "errors"}
    | {"extraIndexEntries", "missingIndexEntries", "corruptRecords"},
    "dbHash": {"collections", "capped", "md5"},
    "dataSize": {"size", "numObjects", "estimate"},
    "collStats": {"ns", "count", "size", "avgObjSize", "nindexes", "capped", "max", "maxSize", "scaleFactor"},
}
_EXTRA = "missing in MongoDB"


def _normalized(value: Any, name: str = "") -> Any:
    if name in _VOLATILE:
        return type(value).__name__
    if isinstance(value, dict):
        # The order of fields matters only in the documents of collections, whose first field is _id.
        is_ordered = next(iter(value), None) == "_id" and name not in ("users", "roles")
        fields = value.items() if is_ordered else sorted(value.items())
        return {key: _normalized(member, key) for key, member in fields}
    if isinstance(value, list):
        members = [_normalized(it, name) for it in value]
        return unordered(members) if name in _UNORDERED else members
    return bool(value) if name in _CURSOR_IDS and isinstance(value, Int64) else value


def _differing_values(theirs: Any, ours: Any, path: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(theirs, dict) and isinstance(ours, dict) and "_id" not in theirs:
        for name in theirs | ours:
            yield from _differing_values(theirs.get(name, ...), ours.get(name, ...), f"{path}.{name}")
    elif isinstance(theirs, list) and isinstance(ours, list) and len(theirs) == len(ours):
        for their_element, our_element in zip(theirs, ours, strict=True):
            yield from _differing_values(their_element, our_element, path)
    elif render(theirs) != render(ours):
        left, right = ("missing" if it is ... else render(it)[:300] for it in (theirs, ours))
        yield path, f"{left} in MongoDB, {right} in cstore"


def _outcome(reply: Document) -> tuple[Any, ...]:
    return reply["ok"], reply.get("code"), reply.get("codeName")


class _Side:
    """A server, and the cursor of its latest `find`."""

    def __init__(self, server: Server) -> None:
        self.server, self._cursor = server, Int64(1)

    def run(self, command: Document, database: str) -> Document:
        reply = self.server.run({name: self._resolved(value) for name, value in command.items()}, database)
        if "find" in command:
            self._cursor = reply.get("cursor", {}).get("id") or Int64(1)
        return reply

    def _resolved(self, value: Any) -> Any:
        return self._cursor if value == forms.CURSOR else [self._cursor] if value == [forms.CURSOR] else value

    def reset(self, seed: int) -> None:
        for database in (DATABASE, "commands_other"):
            for name in ("dropAllUsersFromDatabase", "dropAllRolesFromDatabase", "dropDatabase"):
                self.server.require({name: 1}, database)
        for name in ("made", "copy"):
            self.server.require({"drop": name}, "local")
        for command in _FIXTURES:
            self.server.require(command, DATABASE)
        rng = Random(seed)
        for name in ("c", "capped", "clustered"):
            self.server.require({"insert": name, "documents": [forms.document(rng, n) for n in range(12)]}, DATABASE)

    def contents(self) -> Document:
        names = self.server.rows({"listCollections": 1, "nameOnly": True}, DATABASE)
        assert isinstance(names, list), names
        visible = sorted(it["name"] for it in names if not it["name"].startswith("system."))
        return {name: self.server.rows({"find": name, "sort": {"_id": 1, "k": 1}}, DATABASE) for name in visible}


class _Run:
    def __init__(self, mongod: Server, cstore: Server) -> None:
        self._mongod, self._cstore = _Side(mongod), _Side(cstore)
        self._sides = self._mongod, self._cstore
        self._seed = self.requests = 0
        self.failures: Counter[str] = Counter()
        self.reasons: Counter[str] = Counter()

    def run_seed(self, seed: int, sequences: list[list[Form]]) -> None:
        self._seed, rng = seed, Random(f"{NAME} {seed}")
        self._reset()
        # A sequence gets no generic arguments: if they made one step fail, a lock or a cursor would be left behind.
        rounds = [(it, False) for it in sequences] + 2 * [(it, True) for it in sequences if len(it) == 1]
        for sequence, is_decorated in rng.sample(rounds, len(rounds)):
            for form in sequence:
                self._check(form, forms.generate(rng, form.template), forms.generic_arguments(rng) if is_decorated else {})
        self._compare_contents()

    def _reset(self) -> None:
        for side in self._sides:
            side.reset(self._seed)

    def _compare_contents(self) -> None:
        for path, description in _differing_values(*(_normalized(it.contents()) for it in self._sides)):
            self._fail(f"contents of {path[1:]}", description)

    def _check(self, form: Form, command: Document, generic: Document) -> Exchange:
        if form.name in _MOVING_DATA:
            self._compare_contents()
        self.requests += 1
        theirs, ours = (side.run(command | generic, form.database) for side in self._sides)
        if "startTransaction" in generic:
            ending = {"abortTransaction": 1} | {name: generic[name] for name in ("lsid", "txnNumber", "autocommit")}
            self._cstore.server.run(ending, "admin")
        exchange = Exchange(form.database, command, generic, theirs, ours)
        if _outcome(theirs) == _outcome(ours):
            self._compare_fields(form, exchange)
        else:
            self._explain_outcomes(form, exchange)
        return exchange

    def _explain_outcomes(self, form: Form, exchange: Exchange) -> None:
        theirs, ours, generic = exchange.theirs, exchange.ours, exchange.generic
        if rule := next((it for it in listed.OUTCOMES if it.explains(exchange)), None):
            self.reasons[rule.reason] += 1
        elif generic and not theirs["ok"] and not ours["ok"] and self._has_two_errors(form, exchange):
            self.reasons[listed.TWO_ERRORS] += 1
        else:
            their_code, our_code = (it or "ok" for it in exchange.codes)
            texts = f"MongoDB: {their_code} {theirs.get('errmsg', '')}\n  cstore:  {our_code} {ours.get('errmsg', '')}"
            self._fail(f"{form.name} {' '.join(generic)}: {their_code} in MongoDB, {our_code} in cstore", f"{exchange}\n  {texts}")
        if theirs["ok"] == ours["ok"] or "startTransaction" in generic or listed.rejects_retryable_statement(exchange):
            return
        # Only one server ran the command. The other runs it without the generic arguments, which keeps their data equal and
        # still compares the results.
        if generic:
            theirs = theirs if theirs["ok"] else self._mongod.run(exchange.command, form.database)
            ours = ours if ours["ok"] else self._cstore.run(exchange.command, form.database)
        if theirs["ok"] and ours["ok"]:
            self._compare_fields(form, replace(exchange, theirs=theirs, ours=ours))
        elif form.name in _MOVING_DATA:
            self._reset()

    def _has_two_errors(self, form: Form, exchange: Exchange) -> bool:
        """Whether one server reported the error that it has without the generic arguments, and the other rejected those."""
        plain = self._check(form, exchange.command, {})
        if exchange.codes[1] == plain.codes[1]:
            return not plain.theirs["ok"] or any(it.matches(exchange) for it in listed.OUTCOMES)
        return exchange.codes[0] == plain.codes[0] and exchange.codes[1] in listed.GENERIC_CODES

    def _compare_fields(self, form: Form, exchange: Exchange) -> None:
        theirs, ours = exchange.theirs, exchange.ours
        found: Iterable[tuple[str, str | None]]
        exact: dict[str, str | None] = {}
        if form.compares_values or not theirs["ok"]:
            found = _differing_values(_normalized(theirs), _normalized(ours))
        else:
            found = differing_fields(theirs, ours, "")
            for name in sorted(_EXACT.get(form.name, set()) & theirs.keys() & ours.keys()):
                exact.update(_differing_values(_normalized(theirs[name]), _normalized(ours[name]), f".{name}"))
        for path, description in (dict(found) | exact).items():
            field = f"{form.name}: {path[1:]}"
            entries = (it for it in listed.FIELDS if not it.only_extra or (description or "").startswith(_EXTRA))
            if entry := next((it for it in entries if re.fullmatch(it.pattern, field) and it.applies(exchange)), None):
                self.reasons[entry.reason] += 1
            elif form.compares_values or path in exact or not is_listed(field, description):
                self._fail(field, f"{description or 'missing'}\n  {exchange}")

    def _fail(self, label: str, details: str) -> None:
        if not self.failures[label]:
            print(f"{label} (--standalone --family {NAME} --seeds {self._seed}..{self._seed + 1})\n  {details}\n", flush=True)
        self.failures[label] += 1


def _coverage_gaps(mongod: Server, cstore: Server, exercised: set[str]) -> Iterator[str]:
    theirs, ours = (it.require({"listCommands": 1})["commands"] for it in (mongod, cstore))
    for name in sorted(theirs | ours):
        entries = listed.ONLY_MONGODB if name not in ours else listed.ONLY_CSTORE if name not in theirs else []
        if name not in exercised and not any(re.fullmatch(it.pattern, name) for it in entries):
            yield f"{name} has no form in forms.txt, and no reason in listed.py"
        elif name not in ours and cstore.run({name: 1}, "admin").get("codeName") != "CommandNotFound":
            yield f"cstore runs {name}, but does not list it"
    for name in sorted(theirs.keys() & ours):
        if theirs[name]["adminOnly"] != ours[name]["adminOnly"] or set(theirs[name]["apiVersions"]) - set(ours[name]["apiVersions"]):
            yield f"{name} has another adminOnly in cstore, or is missing from the Stable API"
        if any(re.fullmatch(it.pattern, name) for it in listed.ONLY_MONGODB + listed.ONLY_CSTORE):
            yield f"both servers have {name}, but listed.py says otherwise"


def _shuts_down(server: Server) -> bool:
    try:
        server.run({"shutdown": 1}, "admin")
    except ConnectionError:
        return True
    return False


def compare(mongod_program: str, cstore_program: str, directory: Path, seeds: Iterable[int]) -> bool:
    """Prints the first difference of each kind that is not listed. Returns whether there was none."""
    sequences = forms.read()
    exercised = {form.name for sequence in sequences for form in sequence}
    with (
        servers.standalone(mongod_program, directory / "their_commands") as mongod,
        servers.standalone(servers.as_mongod(cstore_program, directory), directory / "our_commands") as cstore,
    ):
        gaps = list(_coverage_gaps(mongod, cstore, exercised))
        run = _Run(mongod, cstore)
        for seed in seeds:
            run.run_seed(seed, sequences)
        gaps += [f"{name} answered shutdown" for name, it in (("mongod", mongod), ("cstore", cstore)) if not _shuts_down(it)]
    print(*gaps, f"{NAME}: {len(exercised)} commands, {run.requests} requests, {run.failures.total() + len(gaps)} failed", sep="\n")
    for reason, times in run.reasons.most_common():
        print(f"  intended, {times} times: {reason}")
    print(flush=True)
    return not gaps and not run.failures
