"""MongoDB's own command-line tools do their whole job against a server, and cstore reads and writes the same dumps.

Usage: pymongo_tools.py URI TOOLS CSTORE [OTHER], with the tools' directory, the program, and another server to move to and
back from (by default the databases move within the first). Ends with an error at the first difference.
"""

import datetime
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import uuid

import bson
import pymongo
from bson.binary import Binary
from bson.raw_bson import RawBSONDocument
from bson.timestamp import Timestamp

PEOPLE = 3_000


def run(*command, stdin=None, fails=False):
    """Runs a tool; its output, errors included."""
    done = subprocess.run([str(part) for part in command], input=stdin, capture_output=True, text=True)
    text = done.stdout + done.stderr
    assert (done.returncode != 0) == fails, f"{command}\nended with {done.returncode}:\n{text}"
    return text


def seed(database):
    """Collections with values, options, indexes and names of every sort."""
    database.client.drop_database(database.name)
    everything = {
        "_id": 1, "double": 1.5, "text": "ä \u2028", "document": {"a": {"b": [1, {"c": None}]}}, "binary": b"\x00\x01",
        "uuid": Binary(uuid.UUID(int=7).bytes, 4), "id": bson.ObjectId("0123456789abcdef01234567"), "yes": True,
        "date": datetime.datetime(1969, 7, 20), "regex": bson.Regex("^a.b", "i"), "long": bson.Int64(5),
        "decimal": bson.Decimal128("1.10"), "time": Timestamp(5, 6), "no time": Timestamp(0, 0), "least": bson.MinKey(),
        "greatest": bson.MaxKey(), "code": bson.Code("f()"), "a.b": 1, "$c": 2,
    }
    database["all types"].insert_one(everything)
    people = database.people
    people.insert_many(
        {"_id": n, "name": f"person {n % 1000}", "age": n % 90, "mail": f"{n}@example.org", "about": "likes cats and dogs",
         "at": datetime.datetime(2100, 1, 1), "address": {"city": "Ulm", "zip": f"{n:05}"}, "tags": [n % 3, n % 5]}
        for n in range(PEOPLE)
    )
    people.create_index([("name", 1), ("age", -1)])
    people.create_index("mail", unique=True, sparse=True)
    people.create_index("age", partialFilterExpression={"age": {"$gte": 18}}, name="adults")
    people.create_index("at", expireAfterSeconds=3600)
    people.create_index([("about", "text"), ("name", "text")], weights={"name": 3}, default_language="english")
    people.create_index([("address.city", "hashed")])
    people.create_index([("tags", 1)], collation={"locale": "de", "strength": 2}, hidden=True)
    people.create_index([("address.$**", 1)])
    database.create_collection("checked", validator={"n": {"$type": "int", "$gte": 0}}, validationAction="warn")
    database.checked.insert_many({"_id": n, "n": n} for n in range(10))
    database.create_collection("ordered", collation={"locale": "sv"})
    database.ordered.insert_many({"_id": name} for name in "åäö")
    database.create_collection("with images", changeStreamPreAndPostImages={"enabled": True})
    database.create_collection("empty")
    database.create_collection("of/many.names%+")
    database["of/many.names%+"].insert_one({"_id": 1})
    database.create_collection("adults", viewOn="people", pipeline=[{"$match": {"age": {"$gte": 18}}}, {"$project": {"name": 1}}])


def without_version(spec):
    """What depends on the server's own version of the rules."""
    if isinstance(spec, dict):
        ignored = ("version", "ns", "backwards") if "locale" in spec else ("ns",)
        return {name: without_version(value) for name, value in spec.items() if name not in ignored}
    return spec


def contents(database):
    """Everything in a database, in a form that compares."""
    found = {}
    raw = database.with_options(codec_options=bson.CodecOptions(document_class=RawBSONDocument))
    for row in database.list_collections():
        name = row["name"]
        if name.startswith("system."):
            continue
        indexes, documents = [], []
        if row["type"] == "collection":
            indexes = sorted((str(without_version(dict(index))) for index in database[name].list_indexes()))
            documents = sorted(document.raw for document in raw[name].find())
        # What one server lists and the other takes for granted.
        options = {"validationLevel": "strict"} | without_version(row["options"])
        options = str(sorted(options.items()))
        found[name] = (row["type"], options, indexes, documents)
    return found


def same(one, other, but=()):
    """Fails at the first difference between two databases."""
    one, other = contents(one), contents(other)
    names = set(one) | set(other)
    for name in sorted(names - set(but)):
        assert name in one and name in other, f"{name} is on one side only: {sorted(one)} {sorted(other)}"
        for what, left, right in zip(("type", "options", "indexes", "documents"), one[name], other[name]):
            assert left == right, f"{name}: {what}\n{str(left)[:1500]}\n{str(right)[:1500]}"


class Tools:
    """The tools, with where the servers are."""

    def __init__(self, uri, tools, cstore, other):
        self.uri, self.other, self.tools, self.cstore = uri, other, pathlib.Path(tools), cstore
        self.client, self.there = pymongo.MongoClient(uri), pymongo.MongoClient(other)

    def __call__(self, tool, *arguments, uri=None, **options):
        return run(self.tools / tool, "--uri", uri or self.uri, *arguments, **options)

    def own(self, command, *arguments, uri=None, **options):
        return run(self.cstore, command, "--uri", uri or self.uri, *arguments, **options)


def dumps(tools, work):
    """Folders and archives, packed or not, there and back again, by either side's programs."""
    shop = tools.client.shop
    seed(shop)
    move = ("--nsFrom", "shop.*", "--nsTo", "moved.*", "--drop")
    ways = [
        ("folder", lambda kind: ("--out", work / kind), lambda kind: (work / kind,)),
        ("packed folder", lambda kind: ("--gzip", "--out", work / kind), lambda kind: ("--gzip", work / kind)),
        ("archive", lambda kind: (f"--archive={work / kind}",), lambda kind: (f"--archive={work / kind}",)),
        ("packed archive", lambda kind: ("--gzip", f"--archive={work / kind}"), lambda kind: ("--gzip", f"--archive={work / kind}")),
    ]
    for kind, out, back in ways:
        tools("mongodump", "--db", "shop", *out(f"their {kind}"))
        tools.own("dump", "--db", "shop", *out(f"our {kind}"))
        for made in (f"their {kind}", f"our {kind}"):
            tools.there.drop_database("moved")
            tools("mongorestore", *move, *back(made), uri=tools.other)
            same(shop, tools.there.moved)
            tools.there.drop_database("moved")
            tools.own("restore", *move, "--from", work / made, uri=tools.other)
            same(shop, tools.there.moved)
    tools("mongodump", "--db", "shop", "--collection", "people", "--query", '{"age": {"$lt": 5}}', "--out", work / "few")
    tools("mongorestore", "--nsInclude", "shop.people", "--nsFrom", "shop.*", "--nsTo", "few.*", work / "few")
    few = shop.people.count_documents({"age": {"$lt": 5}})
    assert tools.client.few.people.count_documents({}) == few > 0
    print("dumps by mongodump and cstore dump, restored by mongorestore and cstore restore: the same everywhere")


def writes_during_a_dump(tools, work):
    """With --oplog a dump is as of its end, though somebody writes; so it is without, if it is ours."""
    bank = tools.client.bank
    tools.client.drop_database("bank")
    accounts = [{"_id": n, "cents": 100, "l": [n]} for n in range(2_000)]
    bank.accounts.insert_many(accounts)
    stop = threading.Event()

    def transfer():
        writer, n = pymongo.MongoClient(tools.uri), 0
        while not stop.is_set():
            n += 1
            with writer.start_session() as session:
                def move(session):
                    of = writer.bank.accounts
                    of.update_one({"_id": n % 2_000}, {"$inc": {"cents": -1}, "$push": {"l": n}}, session=session)
                    of.update_one({"_id": 1_999 - n % 2_000}, {"$inc": {"cents": 1}, "$set": {"from": {"n": n}}}, session=session)
                session.with_transaction(move)
            if n % 20 == 0:
                writer.bank.notes.insert_one({"_id": n})
                writer.bank.notes.delete_one({"_id": n - 40})

    thread = threading.Thread(target=transfer)
    thread.start()
    try:
        tools("mongodump", "--oplog", "--out", work / "oplog")
        tools.own("dump", "--gzip", "--oplog", "--out", work / "moment")
    finally:
        stop.set()
        thread.join()
    for restore in (
        lambda: tools("mongorestore", "--oplogReplay", "--drop", work / "oplog", uri=tools.other),
        lambda: tools.own("restore", "--oplogReplay", "--drop", "--from", work / "oplog", uri=tools.other),
        lambda: tools.own("restore", "--drop", "--from", work / "moment", uri=tools.other),
        lambda: tools("mongorestore", "--gzip", "--oplogReplay", "--drop", work / "moment", uri=tools.other),
    ):
        tools.there.drop_database("bank")
        restore()
        found = list(tools.there.bank.accounts.find())
        assert len(found) == 2_000 and sum(account["cents"] for account in found) == 200_000
    print("dumps while money moves: none is lost")


def files_of_text(tools, work):
    """mongoimport in all its modes, and mongoexport."""
    books = tools.client.library.books
    books.drop()
    name = ("--db", "library", "--collection", "books")
    lines = work / "books.json"
    lines.write_text('{"_id": 1, "title": "A", "n": 1}\n{"_id": 2, "title": "B"}\n')
    tools("mongoimport", *name, "--drop", "--file", lines)
    table = work / "books.csv"
    table.write_text("_id,title,year\n3,C,1999\n4,\"D, or E\",2001\n")
    tools("mongoimport", *name, "--type", "csv", "--headerline", "--file", table)
    lines.write_text('{"_id": 1, "title": "A2"}\n{"_id": 5, "title": "F"}\n')
    tools("mongoimport", *name, "--mode", "upsert", "--file", lines)
    lines.write_text('{"_id": 2, "pages": 7}\n')
    tools("mongoimport", *name, "--mode", "merge", "--file", lines)
    lines.write_text('{"_id": 5}\n')
    tools("mongoimport", *name, "--mode", "delete", "--file", lines)
    expected = [
        {"_id": 1, "title": "A2"}, {"_id": 2, "title": "B", "pages": 7}, {"_id": 3, "title": "C", "year": 1999},
        {"_id": 4, "title": "D, or E", "year": 2001},
    ]
    assert list(books.find().sort("_id")) == expected, list(books.find())
    text = tools("mongoexport", *name, "--type", "csv", "--fields", "_id,title", "--sort", '{"_id": 1}', "--quiet")
    assert text == "_id,title\n1,A2\n2,B\n3,C\n4,\"D, or E\"\n", text
    tools("mongoexport", *name, "--query", '{"_id": {"$gt": 2}}', "--jsonArray", "--out", lines)
    tools("mongoimport", "--db", "library", "--collection", "copy", "--drop", "--jsonArray", "--file", lines)
    assert list(tools.client.library.copy.find().sort("_id")) == expected[2:]
    print("mongoimport: insert, upsert, merge, delete; mongoexport: JSON and CSV")


def grid_files(tools, work):
    """mongofiles: files in pieces within a database."""
    tools.client.drop_database("attic")
    content = os.urandom(700_000)
    (work / "photo.raw").write_bytes(content)
    (work / "letter.txt").write_text("dear all")
    at = ("--db", "attic")
    for file in ("photo.raw", "letter.txt"):
        tools("mongofiles", *at, "--local", work / file, "put", file)
    assert "photo.raw\t700000" in tools("mongofiles", *at, "list")
    found = tools("mongofiles", *at, "search", "letter")
    assert "letter.txt" in found and "photo" not in found
    tools("mongofiles", *at, "--local", work / "back.raw", "get", "photo.raw")
    assert (work / "back.raw").read_bytes() == content
    tools("mongofiles", *at, "delete", "photo.raw")
    assert "photo.raw" not in tools("mongofiles", *at, "list")
    assert tools.client.attic["fs.chunks"].count_documents({}) == 1
    print("mongofiles: put, list, search, get, delete")


def users(tools, work):
    """Who may log in moves along."""
    for client in {tools.client, tools.there}:
        client.admin.command("dropAllUsersFromDatabase", 1)
        client.admin.command("dropAllRolesFromDatabase", 1)
    admin = tools.client.admin
    right = {"resource": {"db": "shop", "collection": ""}, "actions": ["find"]}
    admin.command("createRole", "reader of the shop", privileges=[right], roles=[])
    admin.command("createUser", "anna", pwd="secret", roles=["reader of the shop", {"role": "read", "db": "bank"}])
    before = admin.command("usersInfo", {"user": "anna", "db": "admin"}, showCredentials=True)["users"]
    tools("mongodump", "--db", "admin", "--out", work / "their users")
    tools.own("dump", "--db", "admin", "--out", work / "our users")
    for made in ("their users", "our users"):
        for restore in (
            lambda: tools("mongorestore", work / made, uri=tools.other),
            lambda: tools.own("restore", "--from", work / made, uri=tools.other),
        ):
            there = tools.there.admin
            there.command("dropAllUsersFromDatabase", 1)
            there.command("dropAllRolesFromDatabase", 1)
            restore()
            after = there.command("usersInfo", {"user": "anna", "db": "admin"}, showCredentials=True)["users"]
            assert after and after[0]["credentials"] == before[0]["credentials"], after
            assert there.command("rolesInfo", "reader of the shop")["roles"]
            assert "tempusers" not in there.list_collection_names()
    # In an archive, the users must precede the larger collections.
    admin.notes.insert_many({"text": "x" * 1000} for _ in range(100))
    archive = f"--archive={work / 'users.archive'}"
    tools.own("dump", "--db", "admin", archive)
    admin.notes.drop()
    there.command("dropAllUsersFromDatabase", 1)
    tools("mongorestore", archive, uri=tools.other)
    assert there.command("usersInfo", "anna")["users"] and there.notes.count_documents({}) == 100
    there.notes.drop()
    for client in {tools.client, tools.there}:
        client.admin.command("dropAllUsersFromDatabase", 1)
        client.admin.command("dropAllRolesFromDatabase", 1)
    print("users and roles: restored with their passwords")


def monitors(tools, _work):
    """mongostat and mongotop see the inserts of a client."""
    ticks = tools.client.clock.ticks
    ticks.insert_one({})
    stop = threading.Event()

    def insert():
        while not stop.is_set():
            ticks.insert_one({})

    def rows(tool):
        lines = tools(tool, "--json", "--rowcount", 3).splitlines()
        return [json.loads(line) for line in lines if line.startswith("{")]

    thread = threading.Thread(target=insert)
    thread.start()
    try:
        stat, top = rows("mongostat"), rows("mongotop")
    finally:
        stop.set()
        thread.join()
    leading = [member for row in stat for member in row.values() if member.get("repl") == "PRI"]
    assert any(member["insert"].isdigit() and member["res"] != "0B" for member in leading), stat
    assert any(row["totals"]["clock.ticks"]["write"]["count"] > 0 for row in top), top
    print("mongostat and mongotop: both see a client's inserts")


def main():
    uri, directory, cstore, *other = sys.argv[1:]
    tools = Tools(uri, directory, cstore, other[0] if other else uri)
    parts = [dumps, writes_during_a_dump, files_of_text, grid_files, users, monitors]
    chosen = os.environ.get("PARTS", "").split()
    for part in parts:
        if not chosen or part.__name__ in chosen:
            with tempfile.TemporaryDirectory() as work:
                part(tools, pathlib.Path(work))


main()
