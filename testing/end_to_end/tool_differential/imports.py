"""The families of mongoimport: JSON, tables, and the write modes with each role."""

import json
import re
from collections.abc import Sequence
from random import Random
from typing import Any

import bson
from bson import json_util
from bson.datetime_ms import DatetimeMS

import file_values
from case import Case, Trial
from harness import Document
from servers import DATABASE, ROLES

# With one thread that parses, MongoDB's tool keeps the order of the input.
_IN_ORDER = "--numDecodingWorkers=1"
# Go's NaN has another payload than that of Rust and Python.
_NANS = bytes.fromhex("010000000000f87f"), bytes.fromhex("000000000000f87f")
_GENERATED_ID = re.compile(rb"(?s)^(.{4}\x07_id\0).{12}")
_UNTIDY_JSON = (
    r'"cut \ud83d"', r'"\ude00 \ud83dx"', r'"\ud83d\ude00"', r'"\\ud83d"', r'"\u0000\/"', "-0", "-0.0", "1e-0", "1.0", "1E3",
    "9223372036854775808", "123456789012345678901234567890", "0.1234567890123456789012", '{"$date": 1500}',
    '{"$date": "1960-01-01T00:00:00.1239Z"}', '{"$date": "2020-01-01T00:00:00+0130"}', '{"$binary": "AQID", "$type": "80"}',
    '{"$type": "00", "$binary": "AQID"}', '{"$regex": "^a", "$options": "i"}', '{"$regex": "^a"}', '{"$gt": 5}', '{"a.b": 1}',
    '{"$ref": "c", "$id": 1}', '{"$uuid": "5f5f5f5f-5f5f-5f5f-5f5f-5f5f5f5f5f5f"}', '{"$undefined": true}', '{"$symbol": "s"}',
    '{"$numberDouble": "-Infinity"}', '{"$numberInt": "+5"}', '{"": 1}', '{"$binary": {"base64": "AQ==", "subType": "02"}}',
)  # fmt: skip
_INVALID_JSON = (
    '{"a": 01}',
    '{"a": 1,}',
    '{"a": NaN}',
    '{"a": {"$oid": "x"}}',
    '{"a": {"$date": "2020-01-01"}}',
    '{"a": 1e999}',
    '{"a": ',
)


def _observed(trial: Trial, code: int, database: str = DATABASE) -> Document:
    """The exit code, and the documents of each collection in natural order, without generated ids."""
    seen: Document = {"exit code": code}
    for name in trial.server.client[database].list_collection_names():
        stored = trial.server.documents(database, name)
        seen[name] = [_GENERATED_ID.sub(rb"\1generated id", it).replace(*_NANS) for it in stored]
    return seen


def _second_reading(trial: Trial, flags: Sequence[str], traits: set[str], content: bytes) -> Document | None:
    """Imports the input in the way that a notice of ours describes, if there was one. The rules compare the results."""
    log, program = trial.log[-1], "mongoimport"
    is_foreign = bool(traits & {"CR", "UTF-16"})
    if trial.maker != "cstore":
        return None
    if "JSON array around the documents" in log:
        flags = [it for it in flags if it != "--jsonArray"] + ["--jsonArray"] * ("--jsonArray" not in flags)
    elif "omits an array element" in log:
        flags = [it for it in flags if it != "--useArrayIndexFields"]
    elif "read as by cstore import" in log or is_foreign:
        program = str((trial.programs["cstore"] / program).resolve())
        flags = ["import", *flags, *["--delimiter=tab", "--no-quotes"] * ("tsv" in traits)]
    else:
        return None
    done = trial.run(program, *flags, "--uri", trial.server.uri(), "-d", "second", "-c", "c", feed=content)
    return _observed(trial, done.returncode, "second")


def _file_case(random: Random, content: bytes, extension: str, flags: Sequence[str], traits: set[str]) -> Case:
    name = random.choice([f"in.{extension}", f"in.2024.{extension}", "in", "in.txt", "in.csv", "in.json"])
    source = random.choice([["--file", name], [name], ["-c", "c", name], ["-c", "c"]])

    def observe(trial: Trial) -> Document:
        (trial.directory / name).write_bytes(content)
        done = trial.run("mongoimport", "--uri", trial.server.uri(), "-d", DATABASE, _IN_ORDER, *flags, *source, feed=content)
        trial.references["second reading"] = _second_reading(trial, flags, traits, content)
        return _observed(trial, done.returncode)

    return Case(f"{content[:1500]!r}", observe, frozenset(traits))


def _shell_text(random: Random, value: Any) -> str:
    """A value in the syntax of the `mongo` shell, or in version 1 of Extended JSON."""
    if isinstance(value, dict):
        names = {
            name: random.choice([f'"{name}"', f"'{name}'", name if name.isascii() and name.isalpha() else f'"{name}"'])
            for name in value
        }
        return "{" + ", ".join(f"{names[name]}: {_shell_text(random, it)}" for name, it in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(_shell_text(random, it) for it in value) + "]"
    if isinstance(value, bson.Int64):
        return random.choice([f"NumberLong({value})", f'NumberLong("{value}")', f'{{"$numberLong": "{value}"}}'])
    if type(value) is int:
        return random.choice([f"{value}", f"NumberInt({value})", f"{value:#x}", f"{value:+}"])
    if isinstance(value, DatetimeMS):
        return random.choice([f"new Date({int(value)})", f'{{"$date": {int(value)}}}', 'ISODate("2020-01-01T00:00:00.120+0100")'])
    if isinstance(value, bson.ObjectId):
        return f'ObjectId("{value}")'
    if isinstance(value, bson.Regex):
        return random.choice(
            [f"/{value.pattern}/i", f'RegExp("{value.pattern}", "m")', f'{{"$regex": "{value.pattern}", "$options": ""}}']
        )
    if isinstance(value, bson.Timestamp):
        return random.choice([f"Timestamp({value.time}, {value.inc})", "undefined", "MinKey", 'BinData(3, "AQID")'])
    return json_util.dumps(value, json_options=json_util.LEGACY_JSON_OPTIONS)


def json_files(random: Random) -> Case:
    documents, traits = file_values.documents(random), set[str]()
    syntax = random.choice(["canonical", "relaxed", "untidy", "untidy", "legacy"])
    if syntax == "legacy":
        texts = [_shell_text(random, it) for it in documents]
    elif syntax == "untidy":
        texts = [f'{{"v": {it}}}' for it in random.sample(_UNTIDY_JSON, 10)] + ["{}", '{"a": 1, "_id": 1}']
    else:
        options = json_util.CANONICAL_JSON_OPTIONS if syntax == "canonical" else json_util.RELAXED_JSON_OPTIONS
        style: Document = {"indent": random.choice([None, 2]), "ensure_ascii": random.random() < 0.5}
        texts = [json_util.dumps(it, json_options=options, **style) for it in documents]
    flags = ["--legacy"] * (syntax == "legacy") + random.choice([[], ["--type=json"]])
    flaw = random.choice([None] * 12 + ["invalid", "duplicate field", "wrong shape"])
    if flaw in ("invalid", "duplicate field"):
        invalid = "{" if syntax == "legacy" else random.choice(_INVALID_JSON)
        texts.append(invalid if flaw == "invalid" else '{"a": 1, "a": 2}')
    is_array = random.random() < 0.3
    text = "[" + ",\n".join(texts) + "]" if is_array else random.choice(["\n", "\r\n", "\n\n", " ", ""]).join(texts)
    flags += ["--jsonArray"] * (is_array != (flaw == "wrong shape"))
    traits |= {syntax, flaw or "valid", *["empty"] * (not texts), *["empty object"] * ("{}" in text)}
    text = random.choice(["", "", "\ufeff", "\n"]) + text + random.choice(["", "\n"])
    return _file_case(random, text.encode(), "json", flags, traits)


def _csv_cell(random: Random, text: str) -> str:
    if re.search('[,"\r\n]', text) or random.random() < 0.2:
        text = '"' + text.replace('"', '""') + '"'
    return random.choice(["", "", "", " ", "\t"]) + text + random.choice(["", "", "", " "])


def tables(random: Random) -> Case:
    kind = random.choice(["csv", "csv", "tsv"])
    names = random.sample(["a", "b", "zip", "ä ö", "x.y", "x.z", "t.0", " pad ", ""], random.randint(1, 5))
    names += ["t.1"] * ("t.0" in names)
    flags = [f"--type={kind}", *(it for it in ("--ignoreBlanks", "--useArrayIndexFields") if random.random() < 0.3)]
    pools: list[Sequence[str]] = [random.choice([file_values.NUMBER_CELLS, file_values.TEXTS]) for _ in names]
    if random.random() < 0.4:
        types = [random.choice(list(file_values.TYPED_CELLS)) for _ in names]
        names, pools = [f"{name}.{it}" for name, it in zip(names, types)], [file_values.TYPED_CELLS[it] for it in types]
        flags += [
            "--columnsHaveTypes",
            f"--parseGrace={random.choice(['autoCast', 'autoCast', 'skipField', 'skipField', 'skipRow', 'stop'])}",
        ]
    rows = [[random.choice([*pool, ""]) for pool in pools] for _ in range(random.choice([0, 1, 8, 25, 25]))]
    flaws = ["semicolons", "title", "stray quote", "legacy encoding", "no last line ending", "CR", "UTF-16"]
    flaw = random.choice([None] * 10 + flaws)
    # Only the rules of `cstore import` read the last two, and they reject surplus values.
    for row in random.sample(rows, 0 if flaw in ("CR", "UTF-16") else len(rows) // 4):
        row[:] = random.choice([row[:-1], [*row, "5"], [*row, "", "x"], [""] * len(row), []])
    has_header = random.random() < 0.7 or names == [""]
    flags += ["--headerline"] if has_header else ["--fields", ",".join(names)]
    rows = [names] * has_header + rows
    if kind == "csv":
        lines = [",".join(_csv_cell(random, it) for it in row) for row in rows]
    else:
        lines = ["\t".join(re.sub("[\t\r\n]", " ", it) for it in row) for row in rows]
    lines = [line.replace(",", ";") for line in lines] if flaw == "semicolons" else lines
    lines = ["Report of 2024", ""] * (flaw == "title") + lines + ['5" pipe'] * (flaw == "stray quote")
    ending = random.choice(["\n", "\r\n"])
    if flaw == "CR":
        text = "\r".join(lines) + random.choice(["\r", ending])
    else:
        text = ending.join(lines) + ending * (flaw != "no last line ending")
    encodings = {"legacy encoding": ["windows-1252"], "UTF-16": ["utf-16"]}.get(flaw or "", ["utf-8", "utf-8-sig"])
    content = text.encode(random.choice(encodings), "replace")
    traits = {kind, flaw or "valid", *["empty"] * (not text.strip()), *["one line"] * ("\n" not in text), *flags}
    return _file_case(random, content, kind, flags, traits)


def write_modes(random: Random) -> Case:
    """Imports into a collection that has documents, a unique index and a validator."""

    def document() -> Document:
        drawn = {"_id": random.choice([*range(12), None]), "k": random.choice([*range(4), None]), "n": {"m": random.randrange(3)}}
        drawn |= {"u": random.randrange(40), "v": random.choice([-1, *range(15)])}
        return {name: it for name, it in drawn.items() if name == "v" or random.random() < 0.8}

    role = random.choice([*ROLES, *["root", "readWrite", "restore"] * 6])
    old = [{"_id": number, "k": number % 4, "n": {"m": number}, "u": number, "v": 0, "old": True} for number in range(5)]
    content = "".join(json.dumps(document()) + "\n" for _ in range(random.randint(1, 8))).encode()
    flags = random.choice([[], [], ["--mode=insert"], ["--mode=upsert"], ["--mode=merge"], ["--mode=delete"], ["--upsert"]])
    if flags != ["--mode=insert"] and random.random() < 0.4:
        flags += ["--upsertFields", random.choice(["u", "k,u", "n.m,u", "missing"])]
    optional = [
        "--drop",
        "--stopOnError",
        "--maintainInsertionOrder",
        "--bypassDocumentValidation",
        "--writeConcern={w: 1, j: true}",
    ]
    flags += [it for it in optional if random.random() < 0.2]

    def observe(trial: Trial) -> Document:
        collection = trial.server.client[DATABASE].create_collection("c", validator={"v": {"$gte": 0}})
        collection.create_index("u", unique=True, sparse=True)
        collection.insert_many(old)
        done = trial.run(
            "mongoimport", "--uri", trial.server.uri(role), "-d", DATABASE, "-c", "c", _IN_ORDER, *flags, feed=content
        )
        return _observed(trial, done.returncode) | {"indexes": sorted(collection.index_information())}

    return Case(f"{role}: {content!r}", observe, frozenset([role, *flags]))
