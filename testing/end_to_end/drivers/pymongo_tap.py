"""Singer's tap-mongodb in log-based mode emits the records that it emits for MongoDB 8.0.

Usage: pymongo_tap.py URI TAP, where TAP is the program. It also passes against a MongoDB replica set, which is the source of the
expected records. Ends with an error at the first difference.
"""

import datetime
import json
import pathlib
import subprocess
import sys
import tempfile
import time

import pymongo

DELETED = "_sdc_deleted_at"


class Tap:
    """Runs the tap, each time from the state that the previous run left."""

    def __init__(self, program, directory, address):
        self.program, self.directory, self.state = program, directory, {}
        self.config = {"host": address[0], "port": address[1], "user": "tap", "password": "tap", "database": "singer"}
        self.catalog = json.loads(self.run("--discover", config=self.config))
        for stream in self.catalog["streams"]:
            settings = {"selected": stream["stream"] == "orders", "replication-method": "LOG_BASED"}
            stream["metadata"][0]["metadata"].update(settings)

    def run(self, *arguments, **files):
        command = [self.program, *arguments]
        for name, content in files.items():
            (self.directory / name).write_text(json.dumps(content))
            command += [f"--{name}", self.directory / name]
        done = subprocess.run(command, capture_output=True, text=True)
        assert done.returncode == 0 and "aged out" not in done.stderr, done.stderr
        return done.stdout

    def sync(self, since):
        """The records, ordered by _id. Deletions must be dated between `since` and now."""
        output = self.run(config=self.config, catalog=self.catalog, state=self.state)
        messages = [json.loads(line) for line in output.splitlines()]
        self.state = [message["value"] for message in messages if message["type"] == "STATE"][-1]
        records = [message["record"] for message in messages if message["type"] == "RECORD"]
        for record in records:
            if DELETED in record:
                deleted = datetime.datetime.fromisoformat(record[DELETED].replace("Z", "+00:00"))
                assert int(since) <= deleted.timestamp() <= time.time(), record
                record[DELETED] = True
        return sorted(records, key=lambda record: record["_id"])


def check(client, tap):
    orders, since = client.singer.orders, time.time()

    def expect(*expected):
        # The tap reads its checkpoint again, so that must be an entry of another collection.
        client.singer.other.insert_one({})
        records = tap.sync(since)
        assert records == list(expected), f"{records}\nexpected\n{expected}"

    expect({"_id": 1, "n": 0}, {"_id": 2, "n": 0})
    orders.insert_one({"_id": 3, "n": 0})
    orders.insert_many([{"_id": 4, "n": 0}, {"_id": 5, "n": 0}, {"_id": 6, "n": 0}])
    expect(*({"_id": key, "n": 0} for key in (3, 4, 5, 6)))
    orders.update_one({"_id": 1}, {"$set": {"tags": ["a"]}})
    orders.replace_one({"_id": 2}, {"m": 1})
    orders.update_many({"_id": {"$gt": 3}}, {"$inc": {"n": 1}})
    expect({"_id": 1, "n": 0, "tags": ["a"]}, {"_id": 2, "m": 1}, *({"_id": key, "n": 1} for key in (4, 5, 6)))
    orders.delete_one({"_id": 1})
    orders.delete_many({"_id": {"$gt": 4}})
    expect(*({"_id": key, DELETED: True} for key in (1, 5, 6)))
    with client.start_session() as session, session.start_transaction():
        orders.insert_one({"_id": 7, "n": 0}, session=session)
        orders.update_one({"_id": 3}, {"$inc": {"n": 5}}, session=session)
        client.singer.other.insert_one({}, session=session)
        orders.delete_one({"_id": 4}, session=session)
    expect({"_id": 3, "n": 5}, {"_id": 4, DELETED: True}, {"_id": 7, "n": 0})
    expect()


def main():
    client = pymongo.MongoClient(sys.argv[1])
    client.drop_database("singer")
    client.singer.orders.insert_many([{"_id": 1, "n": 0}, {"_id": 2, "n": 0}])
    client.singer.command("createUser", "tap", pwd="tap", roles=["read"])
    try:
        with tempfile.TemporaryDirectory() as directory:
            check(client, Tap(sys.argv[2], pathlib.Path(directory), client.primary))
    finally:
        client.singer.command("dropUser", "tap")
    print("tap-mongodb emitted the expected records")


if __name__ == "__main__":
    main()
