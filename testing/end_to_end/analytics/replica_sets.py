"""Replica sets of three voters and two read replicas that require authentication."""

from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import harness
import orders
from harness import Client, Server, wait_for
from pymongo.errors import PyMongoError

WAIT_SECONDS_MAX = 300
VOTERS = 3
ROLES = ["leader", "follower 1", "follower 2", "replica 1", "replica 2"]
_PASSWORD = "password-of-the-test"
# A busy machine must not cause an election, which would move the leader's work to another member.
_ELECTION_TIMEOUT_MS = 10_000


@dataclass
class Work:
    """The counters of one member, from `serverStatus`."""

    # Index keys and documents.
    examined: int
    returned: int
    commands: Counter[str]

    def __sub__(self, earlier: "Work") -> "Work":
        return Work(self.examined - earlier.examined, self.returned - earlier.returned, self.commands - earlier.commands)


class ReplicaSet:
    def __init__(self, members: list[Server], stack: ExitStack) -> None:
        """The members are in the order of `ROLES`, and the user `root` exists."""
        self.members = members
        self.clients: list[Client] = [
            stack.enter_context(member.client(username="root", password=_PASSWORD)) for member in members
        ]
        # Only the voters are listed: drivers discover the replicas.
        hosts = ",".join(member.address for member in members[:VOTERS])
        self.uri = f"mongodb://analyst:{_PASSWORD}@{hosts}/?readPreference=secondary&readPreferenceTags=nodeType:ANALYTICS"

    def load(self) -> None:
        """Returns once every member has the user `analyst` and all documents."""
        leader = self.clients[0]
        leader.admin.command("createUser", "analyst", pwd=_PASSWORD, roles=[{"role": "read", "db": orders.DATABASE}])
        for collection in orders.COLLECTIONS:
            leader[orders.DATABASE][collection].insert_many(orders.documents(collection))
        for client in self.clients:
            for collection in orders.COLLECTIONS:
                wait_for("replication", partial(_is_complete, client, collection), WAIT_SECONDS_MAX, ignore=PyMongoError)

    def restart(self, number: int) -> None:
        """Restarts a secondary, and returns once it serves reads."""
        self.members[number].crash_and_restart("secondary")
        wait_for("a connection", lambda: self.clients[number].admin.command("ping"), WAIT_SECONDS_MAX, ignore=PyMongoError)

    def work(self) -> list[Work]:
        assert self.clients[0].admin.command("hello")["isWritablePrimary"], "the leader has changed"
        return [_work(client) for client in self.clients]


def _is_complete(client: Client, collection: str) -> bool:
    return client[orders.DATABASE][collection].estimated_document_count() == orders.COLLECTIONS[collection][0]


def _work(client: Client) -> Work:
    metrics = client.admin.command("serverStatus")["metrics"]
    commands = {name: counts["total"] for name, counts in metrics["commands"].items() if isinstance(counts, dict)}
    examined = metrics["queryExecutor"]["scanned"] + metrics["queryExecutor"]["scannedObjects"]
    return Work(examined, metrics["document"]["returned"], Counter(commands))


def _create_root(leader: Server) -> None:
    leader.wait_until()
    with leader.client() as client:
        client.admin.command("createUser", "root", pwd=_PASSWORD, roles=["root"])


def cstore(program: Path, data: Path, logs: Path, stack: ExitStack) -> ReplicaSet:
    common = ["--auth", f"--key-file={harness.key_file(data)}", "--enable-test-commands", "--memory=512"]
    common += [f"--election-timeout-ms={_ELECTION_TIMEOUT_MS}"]
    members: list[Server] = []
    for number in range(len(ROLES)):
        flags = [*common, "--learner", "--tag", "nodeType=ANALYTICS"] if number >= VOTERS else common
        member = harness.cstore(program, data / f"cstore-{number}", *flags, join=next(iter(members), None), logs=logs)
        members.append(stack.enter_context(member))
        members[-1].wait_until("secondary" if number > 0 else "isWritablePrimary")
    _create_root(members[0])
    return ReplicaSet(members, stack)


def mongodb(program: Path, data: Path, logs: Path, stack: ExitStack) -> ReplicaSet:
    flags = [f"--keyFile={harness.key_file(data)}", "--wiredTigerCacheSizeGB=0.25", "--oplogSize=200"]
    flags += ["--setParameter=diagnosticDataCollectionEnabled=false"]
    members = [stack.enter_context(harness.mongod(program, data / f"mongod-{n}", *flags, logs=logs)) for n in range(len(ROLES))]
    replica = {"votes": 0, "tags": {"nodeType": "ANALYTICS"}}
    harness.initiate(*members, settings=lambda number: {"priority": int(number == 0), **(replica if number >= VOTERS else {})})
    for member in members[1:]:
        member.wait_until("secondary")
    _create_root(members[0])
    return ReplicaSet(members, stack)
