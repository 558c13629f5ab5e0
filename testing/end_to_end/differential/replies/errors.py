"""Compares the codes and texts of the errors in errors.txt. cstore's text must begin with MongoDB's, and may add advice."""

import json
import re
import uuid
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from bson import Binary, Int64, json_util

from replies.omitted import OMITTED_TEXTS
from servers import Failure, Server, failure_of
from values import Document

NAME = "errors"
_DATABASE = "replies"
_LINE = re.compile(r"(?P<setup>setup )?(?P<admin>admin )?(?:(?P<transaction>\d+)\.(?P<statement>\d+) )?(?P<command>\{.*)")
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@dataclass(frozen=True)
class _Case:
    line: str
    command: Document
    database: str
    is_setup: bool


def _extended(value: Document) -> object:
    """Unlike `json_util.loads`, leaves the operator `$regex` as it is."""
    return value if "$regex" in value else json_util.object_hook(value)


def _cases() -> Iterator[_Case]:
    run = uuid.uuid4()
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        if not (parts := _LINE.fullmatch(line)):
            raise ValueError(f"cannot parse {line}")
        command = json.loads(parts["command"], object_hook=_extended)
        if number := parts["transaction"]:
            command |= {"lsid": {"id": Binary.from_uuid(uuid.uuid5(run, number))}, "txnNumber": Int64(1), "autocommit": False}
            if parts["statement"] == "1":
                command["startTransaction"] = True
        yield _Case(line, command, "admin" if parts["admin"] else _DATABASE, bool(parts["setup"]))


def _error(server: Server, case: _Case) -> Failure | None:
    reply = server.run(case.command, case.database)
    concern = reply.get("writeConcernError")
    failure = Failure(concern["code"], concern["errmsg"]) if concern else failure_of(reply)
    return failure and Failure(failure.code, _UUID.sub("UUID", failure.message))


def _without_omitted(text: str) -> tuple[str, list[str]]:
    reasons = []
    for omitted in OMITTED_TEXTS:
        text, count = re.subn(omitted.pattern, "", text, flags=re.DOTALL)
        reasons += [omitted.reason] * bool(count)
    return text, reasons


def compare(mongod: Server, cstore: Server) -> bool:
    """Prints every difference. Returns whether there was none."""
    count = failures = 0
    listed: Counter[str] = Counter()
    for case in _cases():
        if case.is_setup:
            for server in (mongod, cstore):
                server.require(case.command, case.database)
            continue
        theirs, ours = _error(mongod, case), _error(cstore, case)
        if theirs is None:
            failures += 1
            print(f"mongod accepts {case.line}\n")
            continue
        count += 1
        if ours and ours.code == theirs.code:
            if ours.message.startswith(theirs.message):
                continue
            expected, reasons = _without_omitted(theirs.message)
            if _without_omitted(ours.message)[0].startswith(expected):
                listed.update(reasons)
                continue
        failures += 1
        actual = f"{ours.code} {ours.message!r}" if ours else "no error"
        print(f"other error: {case.line}\n  MongoDB: {theirs.code} {theirs.message!r}\n  cstore:  {actual}\n")
    for server in (mongod, cstore):
        server.require({"dropAllUsersFromDatabase": 1}, _DATABASE)
        server.require({"dropDatabase": 1}, _DATABASE)
    print(f"{NAME}: {count} errors, {failures} failed")
    for reason, times in listed.items():
        print(f"  {times} without {reason}")
    print(flush=True)
    return failures == 0
