"""The families for mongodump, and for mongorestore on dumps that MongoDB's mongodump wrote."""

import gzip
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from random import Random
from urllib.parse import quote_plus

import bson
from bson import json_util
from bson.raw_bson import RawBSONDocument

from case import Case, Trial
from dumps_data import OTHER, Collection, Recording, add_accounts, collections, comparable, files, ordinary, remove_accounts, stored
from harness import Document
from servers import DATABASE, ROLES

QUERIES = ('{"n": {"$gt": 5}}', '{"n": {"$numberLong": "3"}}', "{}", '{"v": {"$type": "string"}}', "{n: 1}", '{"$bad": 1}', '{"m": 1}')
# Archives, passwords, buckets and the servers' own state differ in any case. The restore shows what these files hold.
OPAQUE = re.compile(r"^a$|^dump/(config/|oplog\.bson)|admin|prelude|readings")
_JSON = json_util.JSONOptions(tz_aware=True)


def some_role(random: Random, *usual: str) -> str:
    return random.choice(ROLES if random.random() < 0.3 else ("root", *usual))


def readable(name: str, content: bytes) -> object:
    """A file of a dump directory, without what describes the server or depends on its storage."""
    content = gzip.decompress(content) if name.endswith(".gz") else content
    if name.removesuffix(".gz").endswith(".metadata.json"):
        metadata = json_util.loads(content, json_options=_JSON)
        indexes = {it["name"]: comparable(it) for it in metadata["indexes"]}
        return metadata["collectionName"], comparable(metadata.get("options", {})), indexes
    return sorted(bytes(it.raw) for it in bson.decode_all(content, bson.CodecOptions(RawBSONDocument)))


def dump(random: Random) -> Case:
    """Compares the files of a dump, and what MongoDB's mongorestore makes of them."""
    data, role = collections(random), some_role(random, "backup", "read")
    one = random.choice([*(it.name for it in data if it.database == DATABASE), "missing"])
    scope, selection = random.choice(
        [
            ("all", []),
            ("all", ["--oplog"]),
            ("database", [f"--db={DATABASE}"]),
            ("database", [f"--db={DATABASE}", f"--excludeCollection={one}"]),
            ("database", [f"--db={DATABASE}", f"--excludeCollectionsWithPrefix={one[:2]}"]),
            ("database", [f"--db={DATABASE}", "--viewsAsCollections"]),
            ("accounts", [f"--db={DATABASE}", "--dumpDbUsersAndRoles"]),
            ("collection", [f"--db={DATABASE}", f"--collection={one}"]),
            ("collection", [f"--db={DATABASE}", f"--collection={one}", f"--query={random.choice(QUERIES)}"]),
        ]
    )
    layout = random.choice(([], [], ["--gzip"], ["--archive=a"], ["--archive=a", "--gzip"], ["--archive"]))
    flags = [*selection, *layout, *random.choice(([], [], ["-j1"], ["--readPreference=secondaryPreferred"]))]
    has_accounts = scope == "accounts" or random.random() < 0.2

    def observe(trial: Trial) -> Document:
        server = trial.server
        for collection in data:
            collection.create(server)
        if has_accounts:
            add_accounts(server)
        # The oplog of MongoDB's mongodump repeats the last write before the dump, and its mongorestore cannot replay every kind.
        if "--oplog" in flags:
            server.client[DATABASE][data[0].name].insert_one({"_id": 99, "n": 99})
        done = trial.run("mongodump", server.uri(role), *flags)
        if not done.returncode and one == "readings" and selection and selection[-1].startswith("--query="):
            query = json_util.loads(selection[-1].removeprefix("--query="))
            trial.references["matching measurements"] = list(server.client[DATABASE].readings.find(query))
        server.reset()
        remove_accounts(server)
        if done.returncode:
            return {"exit code": done.returncode}
        written = {name: readable(name, it) for name, it in files(trial.directory).items() if not OPAQUE.search(name)}
        reading = [*layout, *(["--oplogReplay"] if "--oplog" in flags else [])]
        if scope == "accounts":
            reading += [f"--db={DATABASE}", "--restoreDbUsersAndRoles", *([] if "--archive" in "".join(layout) else [f"dump/{DATABASE}"])]
        (trial.directory / "dump").mkdir(exist_ok=True)
        restored = trial.run("mongorestore", server.uri(), *reading, feed=done.stdout, maker="MongoDB")
        found = {"exit code": 0, "exit code of mongorestore": restored.returncode, **written, **stored(server)}
        remove_accounts(server)
        return found

    traits = {role, scope, *flags, *(it.name for it in data), *([f"only {one}"] if scope == "collection" else [])}
    return Case(f"{role}: {[(it.database, it.name, it.options) for it in data]}", observe, frozenset(traits))


def damages(stem: str, suffix: str) -> dict[str, Callable[[Path], object]]:
    """Changes to the directory of a database, which concern the files of one collection."""
    documents, metadata = f"{stem}.bson{suffix}", f"{stem}.metadata.json{suffix}"
    return {
        "no metadata": lambda at: (at / metadata).unlink(),
        "no documents": lambda at: (at / documents).unlink(),
        "renamed": lambda at: [(at / it).rename(at / it.replace(stem, "moved", 1)) for it in (documents, metadata)],
        "copied": lambda at: shutil.copy(at / documents, at / f"twin.bson{suffix}"),
        "stray file": lambda at: (at / "notes.txt").write_text("nightly"),
        "truncated": lambda at: (at / documents).write_bytes((at / documents).read_bytes()[:-3]),
        "empty metadata": lambda at: (at / metadata).write_bytes(gzip.compress(b"") if suffix else b""),
    }


def patterns(random: Random, name: str) -> list[str]:
    escaped = name.replace("*", "\\*")
    return random.choice(
        [
            [f"--nsInclude={DATABASE}.{escaped}"],
            [f"--nsInclude=*.{escaped[0]}*", f"--nsInclude={OTHER}.*"],
            [f"--nsExclude={DATABASE}.{escaped}"],
            [f"--nsInclude={DATABASE}.*", "--nsExclude=*.re*"],
            [f"--nsFrom={DATABASE}.*", "--nsTo=copy.*"],
            [f"--nsFrom={DATABASE}.{escaped}", f"--nsTo={DATABASE}.new"],
            ["--nsExclude=admin.*", "--nsExclude=*.system.js", "--nsFrom=$db$.$name$", "--nsTo=all.$db$_$name$"],
            [f"--nsFrom={DATABASE}.*", "--nsTo=copy.*", f"--nsFrom={DATABASE}.{escaped}", "--nsTo=other.one"],
            [f"--nsFrom={DATABASE}.*", "--nsTo=copy.one.*.*"],
        ]
    )


def restore(random: Random) -> Case:
    """Restores a dump in one of its layouts, perhaps changed by hand, into a server that may have a collection of the dump."""
    data, role = collections(random), some_role(random, "restore", "restore")
    first, suffix = data[0], random.choice(("", "", ".gz"))
    stem = quote_plus(first.name)
    layouts = ["directory", "directory", "database", "accounts", "archive", "piped archive"]
    layout = random.choice(layouts + (["file", "named file", "piped file"] if len(stem) < 200 else []))
    path = f"dump/{DATABASE}/{stem}.bson{suffix}"
    flags = {
        "directory": [],
        "database": [f"--db={random.choice((DATABASE, 'copy'))}", f"dump/{DATABASE}"],
        "accounts": [f"--db={DATABASE}", "--restoreDbUsersAndRoles", f"dump/{DATABASE}"],
        "archive": ["--archive=a"],
        "piped archive": ["--archive"],
        "file": [path],
        "named file": [f"--db={DATABASE}", "--collection=new", path],
        "piped file": [f"--db={DATABASE}", f"--collection={first.name}", "-"],
    }[layout]
    if layout in ("directory", "archive", "piped archive") and random.random() < 0.6:
        flags += patterns(random, first.name)
    switches = ("--noIndexRestore", "--noOptionsRestore", "--stopOnError", "--maintainInsertionOrder", "--bypassDocumentValidation")
    flags += [it for it in (*switches, "--dryRun", "--keepIndexVersion", "--fixDottedHashIndex") if random.random() < 0.08]
    flags += ["--drop"] * (random.random() < 0.4) + ["--gzip"] * bool(suffix)
    can_change = layout in ("directory", "database") and len(stem) < 200
    damage = random.choice(list(damages(stem, suffix))) if can_change and random.random() < 0.5 else "intact"
    existing = [ordinary(random, it.database, it.name) if it is first else it for it in data if random.random() < 0.25]
    has_view = any("viewOn" in it.options for it in data)
    views = ["--viewsAsCollections"] * (has_view and damage == "intact" and layout in ("database", "archive") and random.random() < 0.5)

    def make(trial: Trial) -> None:
        for collection in data:
            collection.create(trial.server)
        dumping = ["--gzip"] * bool(suffix) + ["--archive=a"] * ("archive" in layout) + views
        if layout == "accounts":
            add_accounts(trial.server)
            dumping.append("--dumpDbUsersAndRoles")
        # The users of `admin` stay out of the dump, because replacing them would end the test's logins.
        for database in {DATABASE} if layout != "directory" else {it.database for it in data}:
            trial.run("mongodump", trial.server.uri(), f"--db={database}", *dumping).check_returncode()
        if damage != "intact":
            damages(stem, suffix)[damage](trial.directory / "dump" / DATABASE)

    recording = Recording(make)
    references: Document = {}

    def attempt(trial: Trial, *further: str) -> Document:
        for collection in existing:
            collection.create(trial.server)
        before = stored(trial.server)
        feed = (trial.directory / ("a" if "archive" in layout else path)).read_bytes() if "piped" in layout else b""
        code = trial.run("mongorestore", trial.server.uri(role), *further, *flags, feed=feed).returncode
        after = stored(trial.server)
        remove_accounts(trial.server)
        return outcome(code, before, after)

    def observe(trial: Trial) -> Document:
        recording.play(trial)
        found = attempt(trial)
        is_reference = trial.maker == "MongoDB" and trial.server.name != "cstore"
        if is_reference and found["exit code"] and any(it.name == "system.js" for it in data):
            trial.server.reset()
            references["without scripts"] = attempt(trial, "--nsExclude=*.system.js")
        trial.references.update(references)
        return found

    def summary(listed: list[Collection]) -> object:
        return [(it.database, it.name, it.options, it.indexes, len(it.documents)) for it in listed]

    traits = {role, layout, damage, *flags, *(it.name for it in data), *(f"existing {it.name}" for it in existing)}
    return Case(f"{role}, {damage}: {summary(data)} into {summary(existing)}", observe, frozenset(traits))


def outcome(code: int, before: Document, after: Document) -> Document:
    """What a failed restore has written depends on the order of its parallel work, so only the data that it destroyed count."""
    if code == 0:
        return {"exit code": 0, **after}
    lost = [name for name, it in before.items() if name.endswith(" documents") and not set(it) <= set(after.get(name, []))]
    return {"exit code": code, "lost": lost}
