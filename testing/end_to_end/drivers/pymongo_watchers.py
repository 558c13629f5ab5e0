"""Four watchers that are restarted at random, on any member and with nothing but their resume token, while eight writers write and
the leader is killed -9 about once a second (`cstore dev --restart` brings it back).

python pymongo_watchers.py URI [SECONDS]. Each acknowledged write must be seen exactly once, in the same order by all, and each
writer's in the order in which it wrote them. Ends with `N passed, 0 failed`.
"""

import os
import random
import signal
import sys
import threading
import time

import harness
import pymongo
from bson import Timestamp
from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

WRITERS, WATCHERS = 8, 4
PATIENCE_S = 120
END = "end"


class Writer(threading.Thread):
    """Inserts and increments; a write is known by its writer and number."""

    def __init__(self, number, collection):
        super().__init__(daemon=True)
        self.number, self.collection = number, collection
        self.acknowledged, self.unknown = [], []
        self.stopping, self.error = False, None

    def run(self):
        number = 0
        while not self.stopping and not self.error:
            number += 1
            name = f"{self.number}-{number}"
            try:
                if number % 2:
                    self.collection.insert_one({"_id": name})
                else:
                    self.collection.update_one({"_id": f"writer {self.number}"}, {"$set": {"write": name}})
                self.acknowledged.append(name)
            except ConnectionFailure:  # two leaders died under one write: it may have happened
                self.unknown.append(name)
            except PyMongoError as error:
                self.error = error


class Watcher(threading.Thread):
    """Keeps a token and what it was told; each of its lives has a client of its own, for one member."""

    def __init__(self, seed, members, start):
        super().__init__(daemon=True)
        self.random, self.members, self.start_time = random.Random(seed), members, start
        self.token, self.seen, self.lives, self.error = None, [], 0, None

    def run(self):
        try:
            while not (self.seen and self.seen[-1] == END):
                self.lives += 1
                try:
                    self.live()
                except ConnectionFailure:
                    pass  # its member was killed
                except OperationFailure as error:  # such as a member that is still starting
                    if not error.has_error_label("ResumableChangeStreamError"):
                        raise
        except Exception as error:
            self.error = error

    def live(self):
        host, port = self.random.choice(self.members)
        begin = {"resume_after": self.token} if self.token else {"start_at_operation_time": self.start_time}
        with pymongo.MongoClient(host, port, directConnection=True, serverSelectionTimeoutMS=1000) as client:
            with client.watchers.writes.watch(max_await_time_ms=100, batch_size=self.random.choice([1, 10, 1000]), **begin) as stream:
                until = time.monotonic() + self.random.uniform(0, 1)
                while time.monotonic() < until:
                    event = stream.try_next()
                    if event:
                        self.seen.append(name_of(event))
                    self.token = stream.resume_token
                    if event and self.seen[-1] == END:
                        return


def name_of(event):
    if event["operationType"] == "insert":
        return event["documentKey"]["_id"]
    assert event["operationType"] == "update", event
    return event["updateDescription"]["updatedFields"]["write"]


def check(seen, acknowledged, unknown):
    """What all watchers were told, against what the writers know."""
    first = seen[0]
    for other in seen[1:]:
        differing = next((pair for pair in zip(first, other) if pair[0] != pair[1]), (len(first), len(other)))
        assert other == first, f"two watchers were told different things: {differing}"
    told = set(first)
    assert len(told) == len(first), "something was told twice"
    missing = [name for names in acknowledged for name in names if name not in told]
    assert not missing, f"never told: {missing[:5]}"
    invented = told - {name for names in acknowledged + unknown for name in names}
    assert not invented, f"nobody wrote {sorted(invented)[:5]}"
    places = {name: place for place, name in enumerate(first)}
    for names in acknowledged:
        order = [places[name] for name in names]
        assert order == sorted(order), "a writer's writes were told in another order"


def check_the_check(seen, acknowledged, unknown):
    """Each way to be wrong must be noticed."""
    first = seen[0]
    place = first.index(acknowledged[0][len(acknowledged[0]) // 2])
    after = first.index(acknowledged[0][len(acknowledged[0]) // 2 + 1])
    swapped = list(first)
    swapped[place], swapped[after] = swapped[after], swapped[place]
    lost = first[:place] + first[place + 1 :]
    doubled = first[: place + 1] + first[place:]
    for wrong in ([first, lost], [lost], [doubled], [swapped], [first, swapped], [first + ["invented"]]):
        try:
            check(wrong, acknowledged, unknown)
        except AssertionError:
            continue
        raise SystemExit("a wrong history passes the check")


def members(client):
    return client.admin.command("cstoreStatus")["members"]


def kill_leaders(client, seconds):
    kills, until = 0, time.monotonic() + seconds
    while time.monotonic() < until:
        began = time.monotonic()
        try:
            known = members(client)
            if all(member["reachable"] for member in known):
                os.kill(next(member["pid"] for member in known if member["role"] == "leader"), signal.SIGKILL)
                kills += 1
                time.sleep(max(0, 1 - (time.monotonic() - began)))
                continue
        except (PyMongoError, ProcessLookupError, StopIteration):
            pass  # there is no leader at the moment
        time.sleep(0.02)
    return kills


def main():
    uri, seconds = sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else 15
    client = pymongo.MongoClient(uri)
    client.drop_database("watchers")
    writes = client.watchers.writes
    writes.insert_many([{"_id": f"writer {number}"} for number in range(WRITERS)])
    with client.start_session() as session:
        writes.find_one({}, session=session)
        start = session.operation_time
    start = Timestamp(start.time, start.inc + 1)  # what comes after the writers' own documents
    hosts = client.admin.command("hello")["hosts"]
    harness.wait_for(f"the driver to discover {hosts}", lambda: len(client.nodes) == len(hosts))
    addresses = sorted(client.nodes)
    writers = [Writer(number, writes) for number in range(WRITERS)]
    watchers = [Watcher(seed, addresses, start) for seed in range(WATCHERS)]
    for thread in writers + watchers:
        thread.start()
    kills = kill_leaders(client, seconds)
    for writer in writers:
        writer.stopping = True
    for writer in writers:
        writer.join(PATIENCE_S)
    writes.insert_one({"_id": END})
    for watcher in watchers:
        watcher.join(PATIENCE_S)
        assert watcher.error is None, repr(watcher.error)
        assert not watcher.is_alive(), f"a watcher has seen {len(watcher.seen)} events, and not the last one"
    errors = [writer.error for writer in writers if writer.error]
    assert not errors, errors
    seen = [watcher.seen for watcher in watchers]
    acknowledged = [writer.acknowledged for writer in writers] + [[END]]
    unknown = [writer.unknown for writer in writers]
    check(seen, acknowledged, unknown)
    check_the_check(seen, acknowledged, unknown)
    lives = sum(watcher.lives for watcher in watchers)
    print(f"{len(seen[0])} writes seen by {WATCHERS} watchers with {lives} lives, through {kills} kills of the leader")
    assert kills > 0 and lives > WATCHERS
    client.drop_database("watchers")
    print("3 passed, 0 failed")


if __name__ == "__main__":
    main()
