"""Compares cstore, under the names of MongoDB's tools, with those tools on MongoDB.

Each line of patterns.txt runs on two "nights" in the same directory, with a write before each. After each night, both sides must have
the same exit code, use of standard output, files, permissions, dumped documents, and contents of the server. Every option in a tool's
--help must also be known. The servers use the default port, so run.sh starts this script in a network namespace.
"""

import argparse
import gzip
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import bson

import harness
from harness import Client, Document

TOOLS = ("mongodump", "mongorestore", "mongoimport", "mongoexport")
INTERNAL = ("admin", "config", "local")
DOCUMENTS: dict[str, list[Document]] = {
    "shop.orders": [{"_id": number, "total": number * 1.25} for number in (1, 2, 3)],
    "shop.people": [{"_id": "ä", "visits": bson.Int64(1)}],
    "blog.posts": [{"_id": 1, "tags": ["a"]}],
}


@contextmanager
def serving(mongod: Path, directory: Path) -> Iterator[Client]:
    with harness.mongod(mongod, directory / "data", port=27017) as server:
        harness.initiate(server)
        server.wait_until()
        with server.client() as client:
            client.admin.command("createUser", "root", pwd="pw", roles=["root"])
            client.shop.command("createUser", "app", pwd="pw", roles=["dbOwner"])
            client.shop.create_collection("orders", validator={"total": {"$gte": 0}}).create_index("total", unique=True)
            client.shop.create_collection("tmp_a")
            client.shop.create_collection("big", viewOn="orders", pipeline=[{"$match": {"total": {"$gt": 2}}}])
            reset(client)
            yield client


def reset(client: Client) -> None:
    client.drop_database("copy")
    for namespace, documents in DOCUMENTS.items():
        database, name = namespace.split(".")
        client[database][name].delete_many({})
        client[database][name].insert_many(documents)


def contents(client: Client) -> Document:
    found: Document = {"users": sorted(user["_id"] for user in client.admin.system.users.find())}
    for database in set(client.list_database_names()).difference(INTERNAL):
        for row in client[database].list_collections(filter={"name": {"$ne": "system.views"}}):
            collection = client[database][row["name"]]
            indexes = [] if row["type"] == "view" else sorted(collection.index_information())
            documents = [bson.encode(it) for it in collection.find().sort("_id")]
            found[collection.full_name] = (row["options"].get("validator"), indexes, documents)
    return found


def files(directory: Path) -> Document:
    found: Document = {}
    for path in directory.rglob("*"):
        name = path.relative_to(directory)
        # Which internal collections exist depends on the server.
        if set(name.parts[:-1]).intersection(INTERNAL) or name.name in INTERNAL:
            continue
        documents = b""
        if ".bson" in path.suffixes and not path.name.startswith(("oplog", "$admin")):
            documents = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
        found[f"./{name}"] = (oct(path.stat().st_mode), sorted(map(repr, bson.decode_all(documents))))
    return found


def observe(mongod: Path, tools: Path, commands: list[str]) -> list[list[tuple[Document, str]]]:
    """The observations and the error output of each command on each night."""

    def run(command: str, directory: Path, night: int) -> subprocess.CompletedProcess[bytes]:
        variables = {"PATH": f"{tools}:{os.environ['PATH']}", "URI": "mongodb://127.0.0.1:27017", "NIGHT": str(night)}
        shell = ["bash", "-e", "-o", "pipefail", "-c", command]
        return subprocess.run(
            shell, cwd=directory, env=variables, input=b"", capture_output=True, timeout=120, start_new_session=True, umask=0o077
        )

    results: list[list[tuple[Document, str]]] = []
    with tempfile.TemporaryDirectory() as temporary, serving(mongod, work := Path(temporary)) as client:
        run("mongodump -o full && rm -r full/admin && mongodump --archive=full.archive", work, 0).check_returncode()
        times = [bson.Timestamp(*it) for it in ((10, 1), (20, 1), (20, 2), (30, 1))]
        entries = ({"ts": it, "v": 2, "op": "i", "ns": "blog.posts", "o": {"_id": str(it)}} for it in times)
        (work / "log.bson").write_bytes(b"".join(map(bson.encode, entries)))
        for number, command in enumerate(commands):
            (directory := work / str(number)).mkdir()
            reset(client)
            results.append([])
            for night in (1, 2):
                for collection in (client.shop.orders, client.blog.posts):
                    collection.insert_one({"_id": 100 + night, "total": 100 + night})
                done = run(command, directory, night)
                seen = {"exit code": done.returncode, "prints": bool(done.stdout), **files(directory), **contents(client)}
                results[-1].append((seen, done.stderr.decode(errors="replace")))
    return results


def differences(line: str, expected: list[tuple[Document, str]], actual: list[tuple[Document, str]]) -> Iterator[str]:
    if line.startswith("differs "):
        if [seen for seen, _ in expected] == [seen for seen, _ in actual]:
            yield "no longer differs"
        if any(seen["exit code"] != int(line.split()[1]) for seen, _ in actual):
            yield f"unexpected exit code: {actual[-1][1]}"
        return
    for night, ((theirs, their_log), (ours, our_log)) in enumerate(zip(expected, actual), 1):
        if theirs != ours:
            for key in sorted(theirs.keys() | ours.keys()):
                if theirs.get(key) != ours.get(key):
                    yield f"night {night}, {key}: {str(ours.get(key))[:120]} instead of {str(theirs.get(key))[:120]}"
            yield f"MongoDB: {their_log[-200:]!r}; cstore: {our_log[-200:]!r}"
            return


def unknown_options(theirs: Path, ours: Path) -> Iterator[str]:
    for tool in TOOLS:
        options = re.findall(r"^ {2,6}(?:(-\w), )?(--\w+)", subprocess.check_output([theirs / tool, "--help"], text=True), re.M)
        assert len(options) > 30, options
        for option in filter(None, sum(options, ())):
            # The last arguments end the run before it connects.
            done = subprocess.run([ours / tool, option, "--end", "--end"], capture_output=True, text=True)
            if f"unexpected argument '{option}'" in done.stderr:
                yield f"{tool} {option}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--cstore", "--mongod", "--tools"):
        parser.add_argument(name, type=lambda path: Path(path).absolute(), required=True)
    parser.add_argument("text", nargs="?", default="", help="run only the patterns that contain this text")
    args = parser.parse_args()
    lines = Path(__file__).with_name("patterns.txt").read_text().splitlines()
    lines = [line for line in lines if line and not line.startswith("#") and args.text in line]
    commands = [re.sub(r"^differs \d ", "", line) for line in lines]
    with tempfile.TemporaryDirectory() as temporary:
        links = Path(temporary)
        for name in (*TOOLS, "mongod"):
            (links / name).symlink_to(args.cstore)
        failures = [f"unknown option: {option}" for option in unknown_options(args.tools, links)]
        sides = observe(args.mongod, args.tools, commands), observe(links / "mongod", links, commands)
    for line, expected, actual in zip(lines, *sides):
        if found := list(differences(line, expected, actual)):
            failures.append("\n    ".join([line, *found]))
    print(*failures, f"{len(lines)} patterns, {len(failures)} failures", sep="\n")
    sys.exit(bool(failures) or not lines)


if __name__ == "__main__":
    main()
