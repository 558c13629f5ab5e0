"""Transfers between accounts while leader after leader is killed -9 (`cstore dev --restart` brings them back).

python pymongo_transfers.py URI [SECONDS]. Threads move money between accounts of three collections, each time in one transaction
that also writes a receipt. The sum of all accounts must be the same in every read of every member, at every moment; in the end
every transfer that a client was told of is there, once, and nothing else. Ends with `N passed, 0 failed`.
"""

import collections
import os
import random
import signal
import sys
import threading
import time

import harness
import pymongo
from pymongo.errors import ConfigurationError, ConnectionFailure, OperationFailure
from pymongo.read_concern import ReadConcern

COLLECTIONS = ("checking", "savings", "shares")
ACCOUNTS = 12  # in each of them
BALANCE = 1000
TOTAL = len(COLLECTIONS) * ACCOUNTS * BALANCE
MOVERS = 8
KILL_PERIOD_S = 1
PATIENCE_S = 60
# What a member may answer that was killed a moment ago or lost its lead: it starts, has no leader, or keeps no state of that time.
PASSING = {91, 134, 189, 239, 246, 10107, 11600, 11602, 13435, 13436}


def leader_pid(client):
    """`None` while nobody is known to lead."""
    try:
        members = client.admin.command("cstoreStatus")["members"]
    except ConnectionFailure:
        return None
    return next((member["pid"] for member in members if member["role"] == "leader"), None)


def wait_for(what, condition):
    harness.wait_for(what, condition, PATIENCE_S, poll_seconds=0.01)


class Worker(threading.Thread):
    """Does the same thing over and over; keeps the first error that reaches it."""

    def __init__(self):
        super().__init__(daemon=True)
        self.stopping, self.error, self.steps = False, None, 0

    def run(self):
        try:
            while not self.stopping:
                self.step()
                self.steps += 1
        except Exception as error:  # whatever it is, it reached the application
            self.error = error


def work_through_kills(client, workers, done, seconds):
    """Lets them work while leader after leader is killed, and a little longer; returns how many were. `done` counts their successes."""
    for worker in workers:
        worker.start()
    failed = lambda: [worker.error for worker in workers if worker.error]
    wait_for("the first successes", lambda: done() > 50 or failed())
    kills, end = 0, time.monotonic() + seconds
    while time.monotonic() < end and not failed():
        pid = leader_pid(client)
        if pid is not None:
            os.kill(pid, signal.SIGKILL)
            kills += 1
            interrupted = [(worker, worker.steps) for worker in workers]
            time.sleep(KILL_PERIOD_S)
            # Drivers retry a write once, so an operation must not meet a second kill. The first step that ends may have
            # been answered before the kill.
            wait_for("the interrupted operations", lambda: all(it.steps > steps + 1 for it, steps in interrupted) or failed())
    before = done()
    wait_for("work goes on", lambda: done() > before + 50 or failed())
    for worker in workers:
        worker.stopping = True
    for worker in workers:
        worker.join(PATIENCE_S)
        assert not worker.is_alive(), f"{type(worker).__name__} does not come to an end"
    assert not failed(), failed()
    return kills


class Mover(Worker):
    def __init__(self, number, client):
        super().__init__()
        self.number, self.client, self.database = number, client, client.transfers
        self.random = random.Random(number)
        self.receipts = []  # those it was told of
        self.tries = 0

    def step(self):
        accounts = [(name, number) for name in COLLECTIONS for number in range(ACCOUNTS)]
        source, target = self.random.sample(accounts, 2)
        receipt = {"_id": f"{self.number}-{len(self.receipts)}", "from": source, "to": target, "amount": self.random.randint(1, 9)}
        with self.client.start_session() as session:
            session.with_transaction(lambda session: self.transfer(receipt, session))
        self.receipts.append(receipt)

    def transfer(self, receipt, session):
        self.tries += 1
        for (name, number), amount in [(receipt["from"], -receipt["amount"]), (receipt["to"], receipt["amount"])]:
            result = self.database[name].update_one({"_id": number}, {"$inc": {"balance": amount}}, session=session)
            assert result.modified_count == 1, result.raw_result
        self.database.receipts.insert_one(receipt, session=session)


class Auditor(Worker):
    """Adds up what one member shows."""

    def __init__(self, host):
        super().__init__()
        self.host, self.reads = host, collections.Counter()
        self.connect()

    def connect(self):
        self.client = pymongo.MongoClient(f"mongodb://{self.host}/?directConnection=true", serverSelectionTimeoutMS=1000)
        self.database = self.client.transfers

    def step(self):
        for read in (self.in_one_command, self.at_one_time, self.of_a_majority):
            try:
                total = read()
            except ConfigurationError:
                # PyMongo never uses sessions on a connection that it opened while the member was recovering.
                self.client.close()
                self.connect()
                continue
            except ConnectionFailure:
                time.sleep(0.01)
                continue
            except OperationFailure as error:
                if error.code not in PASSING:
                    raise
                time.sleep(0.01)
                continue
            assert total == TOTAL, f"{self.host} shows {total} {read.__name__}, not {TOTAL}"
            self.reads[read.__name__] += 1

    def is_back(self):
        try:
            hello = self.client.admin.command("hello")
        except ConnectionFailure:
            return False
        return hello["isWritablePrimary"] or hello["secondary"]

    def in_one_command(self, concern="local"):
        first, *others = COLLECTIONS
        pipeline = [{"$unionWith": name} for name in others] + [{"$group": {"_id": None, "total": {"$sum": "$balance"}}}]
        return next(self.database.get_collection(first, read_concern=ReadConcern(concern)).aggregate(pipeline))["total"]

    def of_a_majority(self):
        return self.in_one_command("majority")

    def at_one_time(self):
        """Three commands that read the state of one moment."""
        with self.client.start_session(snapshot=True) as session:
            return sum(account["balance"] for name in COLLECTIONS for account in self.database[name].find(session=session))


class Teller(Worker):
    """Adds up in a transaction."""

    def __init__(self, client):
        super().__init__()
        self.client, self.reads = client, 0

    def step(self):
        def read(session):
            database = self.client.transfers
            return sum(account["balance"] for name in COLLECTIONS for account in database[name].find(session=session))

        with self.client.start_session() as session:
            total = session.with_transaction(read)
        assert total == TOTAL, f"a transaction shows {total}, not {TOTAL}"
        self.reads += 1


def balances(receipts):
    """What the accounts hold after these transfers."""
    expected = {(name, number): BALANCE for name in COLLECTIONS for number in range(ACCOUNTS)}
    for receipt in receipts:
        expected[tuple(receipt["from"])] -= receipt["amount"]
        expected[tuple(receipt["to"])] += receipt["amount"]
    return expected


def main():
    uri, seconds = sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else 20
    client = pymongo.MongoClient(uri)
    client.drop_database("transfers")
    for name in COLLECTIONS:
        client.transfers[name].insert_many([{"_id": number, "balance": BALANCE} for number in range(ACCOUNTS)])
    hosts = client.admin.command("hello")["hosts"]
    movers = [Mover(number, client) for number in range(MOVERS)]
    auditors, teller = [Auditor(host) for host in hosts], Teller(client)
    for auditor in auditors:
        assert auditor.of_a_majority() == TOTAL  # from here on it has all accounts
    workers = [*movers, *auditors, teller]
    kills = work_through_kills(client, workers, lambda: sum(len(mover.receipts) for mover in movers), seconds)

    told = {receipt["_id"]: receipt for mover in movers for receipt in mover.receipts}
    expected = balances(told.values())
    for auditor in auditors:
        wait_for(f"{auditor.host} is back", auditor.is_back)
        read = lambda name: auditor.database.get_collection(name, read_concern=ReadConcern("majority")).find()
        found = {receipt["_id"] for receipt in read("receipts")}
        assert found == set(told), (auditor.host, sorted(set(told) - found)[:5], sorted(found - set(told))[:5])
        shown = {(name, account["_id"]): account["balance"] for name in COLLECTIONS for account in read(name)}
        assert shown == expected, auditor.host
        assert all(auditor.reads[way] for way in ("in_one_command", "at_one_time", "of_a_majority")), (auditor.host, auditor.reads)
    tries = sum(mover.tries for mover in movers)
    print(f"{len(told)} transfers ({tries} tries) through {kills} kills; the sum was right in {teller.reads} transactions and", end=" ")
    print(", ".join(f"{auditor.reads.total()} reads of {auditor.host}" for auditor in auditors))
    client.drop_database("transfers")
    print("3 passed, 0 failed")


if __name__ == "__main__":
    main()
