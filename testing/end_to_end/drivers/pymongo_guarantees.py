"""Transactions, sorted claims and change streams together, as a user with `readWrite` only, while leaders are killed.

Usage: python pymongo_guarantees.py URI [SECONDS], against `cstore dev --restart --auth`, with the password of `root` in PASSWORD.
The change stream gives the serial order of all writes, so replaying it shows whether each claim picked the first document.
"""

import heapq
import itertools
import os
import random
import sys

import pymongo
from pymongo.read_concern import ReadConcern
from pymongo_transfers import Worker, wait_for, work_through_kills

COUNTERS = 4
IDS = itertools.count()


class Repeater(Worker):
    """Repeats one operation and keeps the results that were acknowledged."""

    def __init__(self, operation, database):
        super().__init__()
        self.operation, self.database, self.results = operation, database, []

    def step(self):
        result = self.operation(self.database)
        if result is not None:
            self.results.append(result)


def add_job(database):
    number = next(IDS)
    return database.jobs.insert_one({"_id": number, "priority": random.Random(number).randrange(1000)}).inserted_id


def claim_job(database):
    job = database.jobs.find_one_and_delete({}, sort=[("priority", 1), ("_id", 1)])
    return job and job["_id"]


def increment_least_counter(database):
    before = database.counters.find_one_and_update({}, {"$inc": {"n": 1}}, sort=[("n", 1), ("_id", 1)])
    return before["n"], before["_id"]


def open_ticket(database):
    number = next(IDS)

    def body(session):
        database.tickets.insert_one({"_id": number}, session=session)
        database.totals.update_one({"_id": "tickets"}, {"$inc": {"open": 1}}, session=session)
        return number

    with database.client.start_session() as session:
        return session.with_transaction(body)


def close_tickets(database):
    """The first statement often matches nothing; the later ones must read the same snapshot all the same."""

    def body(session):
        closed = database.tickets.delete_many({}, session=session).deleted_count
        total = database.totals.find_one_and_update({"_id": "tickets"}, {"$set": {"open": 0}}, session=session)
        assert total["open"] == closed, f"the snapshot moved: {closed} tickets, but a total of {total['open']}"
        assert database.tickets.find_one(session=session) is None, "the snapshot moved: a ticket appeared"
        return closed

    with database.client.start_session() as session:
        return session.with_transaction(body, read_concern=ReadConcern(("snapshot", "linearizable")[next(IDS) % 2]))


class Watcher(Worker):
    def __init__(self, database):
        super().__init__()
        self.stream, self.events = database.watch(max_await_time_ms=100), []

    def step(self):
        event = self.stream.try_next()
        if event:
            self.events.append(event)

    def has_reached_the_end(self):
        assert not self.error, self.error
        return self.events and self.events[-1]["ns"]["coll"] == "end"


def ids(events, collection, operation):
    return [it["documentKey"]["_id"] for it in events if (it["ns"]["coll"], it["operationType"]) == (collection, operation)]


def check_claims_follow_the_sort_order(events):
    queue = []
    for event in (it for it in events if it["ns"]["coll"] == "jobs"):
        if event["operationType"] == "insert":
            heapq.heappush(queue, (event["fullDocument"]["priority"], event["documentKey"]["_id"]))
        else:
            first = heapq.heappop(queue)
            assert first[1] == event["documentKey"]["_id"], f"claimed {event['documentKey']} although {first} sorts first"
    picked = ids(events, "counters", "update")
    assert picked == [turn % COUNTERS for turn in range(len(picked))], "a counter was picked out of turn"


def main():
    uri, seconds = sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else 20
    password = os.environ["PASSWORD"]
    root = pymongo.MongoClient(uri, username="root", password=password)
    root.guarantees.command("createUser", "worker", pwd=password, roles=["readWrite"])
    database = pymongo.MongoClient(uri, username="worker", password=password, authSource="guarantees").guarantees
    database.jobs.create_index([("priority", 1), ("_id", 1)])
    database.counters.insert_many({"_id": number, "n": 0} for number in range(COUNTERS))
    database.totals.insert_one({"_id": "tickets", "open": 0})
    database.create_collection("tickets")

    watchers = [Watcher(database), Watcher(database)]
    for watcher in watchers:
        watcher.start()
    operations = [add_job] * 4 + [claim_job] * 4 + [increment_least_counter] * 4 + [open_ticket] + [close_tickets] * 2
    workers = [Repeater(operation, database) for operation in operations]
    results = lambda operation: sorted(it for worker in workers if worker.operation is operation for it in worker.results)
    kills = work_through_kills(root, workers, lambda: min(len(worker.results) for worker in workers), seconds)
    database.end.insert_one({})
    for watcher in watchers:
        wait_for("the last event", watcher.has_reached_the_end)
        watcher.stopping = True

    events = watchers[0].events
    assert events == watchers[1].events, "the watchers saw different events"
    assert sorted(ids(events, "jobs", "insert")) == results(add_job)
    assert sorted(ids(events, "jobs", "delete")) == results(claim_job)
    assert sorted(ids(events, "tickets", "insert")) == results(open_ticket)
    assert len(ids(events, "tickets", "delete")) == sum(results(close_tickets))
    check_claims_follow_the_sort_order(events)
    turns = len(ids(events, "counters", "update"))
    assert results(increment_least_counter) == [divmod(turn, COUNTERS) for turn in range(turns)]
    assert kills > 0 and 0 in results(close_tickets), "the run did not exercise what it checks"
    transactions = len(results(open_ticket)) + len(results(close_tickets))
    print(f"{len(results(claim_job)) + turns} sorted claims, {transactions} transactions, {len(events)} events, {kills} kills")
    root.guarantees.command("dropUser", "worker")
    root.drop_database("guarantees")
    print("3 passed, 0 failed")


if __name__ == "__main__":
    main()
