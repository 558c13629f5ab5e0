"""Replica sets of three voters and two read replicas that require authentication, on fixed loopback ports.

The caller provides a network namespace.
"""

from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import orders
from processes import Client, Server, wait_for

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
    def __init__(self, members: list[Server], logs: Path, stack: ExitStack) -> None:
        """The members are in the order of `ROLES`, and the user `root` exists."""
        self.members, self._logs, self._stack = members, logs, stack
        self.clients: list[Client] = [
            stack.enter_context(member.client(username="root", password=_PASSWORD)) for member in members
        ]
        # Only the voters are listed: drivers discover the replicas.
        hosts = ",".join(f"127.0.0.1:{member.port}" for member in members[:VOTERS])
        self.uri = f"mongodb://analyst:{_PASSWORD}@{hosts}/?readPreference=secondary&readPreferenceTags=nodeType:ANALYTICS"

    def load(self) -> None:
        """Returns once every member has the user `analyst` and all documents."""
        leader = self.clients[0]
        leader.admin.command("createUser", "analyst", pwd=_PASSWORD, roles=[{"role": "read", "db": orders.DATABASE}])
        for collection in orders.COLLECTIONS:
            leader[orders.DATABASE][collection].insert_many(orders.documents(collection))
        for client in self.clients:
            for collection in orders.COLLECTIONS:
                wait_for("replication", partial(_is_complete, client, collection), WAIT_SECONDS_MAX)

    def restart(self, number: int) -> None:
        """Restarts a secondary, and returns once it serves reads."""
        old = self.members[number]
        old.kill()
        self.members[number] = _start(old.arguments, old.port, self._logs / f"restarted-{old.port}.log", self._stack)
        self.members[number].wait_until("secondary")
        wait_for("a connection", lambda: self.clients[number].admin.command("ping"), WAIT_SECONDS_MAX)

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


def _key_file(data: Path) -> str:
    key = data / "key"
    key.write_text("k" * 64)
    key.chmod(0o600)
    return str(key)


def _start(arguments: list[str], port: int, log: Path, stack: ExitStack) -> Server:
    log.unlink(missing_ok=True)
    member = Server(arguments, port, log)
    stack.callback(member.kill)
    return member


def _create_root(leader: Server) -> None:
    leader.wait_until()
    with leader.client() as client:
        client.admin.command("createUser", "root", pwd=_PASSWORD, roles=["root"])


def cstore(program: Path, data: Path, logs: Path, stack: ExitStack) -> ReplicaSet:
    common = [str(program), "serve", "--auth", "--key-file", _key_file(data), "--enable-test-commands", "--memory", "512"]
    members: list[Server] = []
    for number in range(len(ROLES)):
        port = 31500 + 3 * number
        arguments = [*common, "--data-dir", str(data / f"cstore-{number}"), "--election-timeout-ms", str(_ELECTION_TIMEOUT_MS)]
        for offset, flag in enumerate(("--listen", "--peer-listen", "--admin-listen")):
            arguments += [flag, f"127.0.0.1:{port + offset}"]
        if number > 0:
            arguments += ["--join", f"127.0.0.1:{members[0].port + 1}"]
        if number >= VOTERS:
            arguments += ["--learner", "--tag", "nodeType=ANALYTICS"]
        members.append(_start(arguments, port, logs / f"cstore-{number}.log", stack))
        members[-1].wait_until("secondary" if number > 0 else "isWritablePrimary")
    _create_root(members[0])
    return ReplicaSet(members, logs, stack)


def mongodb(program: Path, data: Path, logs: Path, stack: ExitStack) -> ReplicaSet:
    common = [str(program), "--replSet", "rs", "--keyFile", _key_file(data), "--bind_ip", "127.0.0.1", "--nounixsocket"]
    common += ["--wiredTigerCacheSizeGB", "0.25", "--oplogSize", "200", "--setParameter", "diagnosticDataCollectionEnabled=false"]
    members, configurations = [], []
    for number in range(len(ROLES)):
        port, directory = 31600 + number, data / f"mongod-{number}"
        directory.mkdir()
        arguments = [*common, "--port", str(port), "--dbpath", str(directory)]
        members.append(_start(arguments, port, logs / f"mongod-{number}.log", stack))
        replica = {"votes": 0, "tags": {"nodeType": "ANALYTICS"}} if number >= VOTERS else {}
        configurations.append({"_id": number, "host": f"127.0.0.1:{port}", "priority": int(number == 0), **replica})
    for member in members:
        member.wait_until("ok")
    with members[0].client() as client:
        client.admin.command("replSetInitiate", {"_id": "rs", "members": configurations})
    for member in members[1:]:
        member.wait_until("secondary")
    _create_root(members[0])
    return ReplicaSet(members, logs, stack)
