"""Starts mongod and cstore on loopback, and sends them commands exactly as generated."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import bson

import harness
import indexes
from connection import Connection
from values import Document

DATABASE = "differential"
_MONGOD_FLAGS = ["--quiet", "--wiredTigerCacheSizeGB", "0.25", "--oplogSize", "100", "--setParameter=diagnosticDataCollectionEnabled=false"]
# For the comparison of query results, which switches mongod's optimizer off and on.
ORACLE_FLAGS = ["--setParameter=enableTestCommands=1", "--setParameter=internalQueryDisablePlanCache=true"]


@dataclass(frozen=True)
class Failure:
    code: int
    message: str

    def __repr__(self) -> str:
        """Omits the message, which is not compared."""
        return f"error {self.code}"


def failure_of(reply: Document) -> Failure | None:
    error = reply.get("writeErrors", [None])[0] if reply["ok"] else reply
    return Failure(error.get("code", 0), error.get("errmsg", "")) if error else None


class Server:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._created: set[str] = set()
        self._contents: dict[str, bytes] = {}
        self._transaction_number = 0

    def run(self, command: Document, database: str = DATABASE) -> Document:
        return self._connection.exchange({**command, "$db": database})

    def reconnect(self) -> None:
        self._connection.reconnect()

    def require(self, command: Document, database: str = DATABASE) -> Document:
        """Runs a command of the harness itself, whose failure ends the run."""
        reply = self.run(command, database)
        if failure := failure_of(reply):
            raise RuntimeError(f"{command} failed: {failure.message}")
        return reply

    def rows(self, command: Document, database: str = DATABASE) -> list[Any] | Failure:
        """Runs a command that returns a cursor, and exhausts the cursor."""
        reply = self.run(command, database)
        rows: list[Any] = []
        while not (failure := failure_of(reply)):
            cursor = reply["cursor"]
            rows += cursor.get("firstBatch", cursor.get("nextBatch"))
            if not cursor["id"]:
                return rows
            reply = self.run({"getMore": cursor["id"], "collection": cursor["ns"].split(".", 1)[1]}, database)
        return failure

    def load(self, role: str, index_set: str, documents: list[Document], is_clustered: bool = False) -> str:
        """Returns the name of a collection with these indexes and documents, reusing it if it is unchanged."""
        name = f"{role}_{index_set}{'_clustered' if is_clustered else ''}"
        if name not in self._created:
            layout = {"clusteredIndex": {"key": {"_id": 1}, "unique": True}} if is_clustered else {}
            self.require({"create": name, "changeStreamPreAndPostImages": {"enabled": role == "watched"}, **layout})
            if specifications := indexes.specifications(index_set):
                self.require({"createIndexes": name, "indexes": specifications})
            self._created.add(name)
        contents = bson.encode({"documents": documents})
        if self._contents.get(name) != contents:
            self.require({"delete": name, "deletes": [{"q": {}, "limit": 0}]})
            if documents:
                # A document that an index rejects is left out. If only one server rejects it, the results differ.
                self.run({"insert": name, "documents": documents, "ordered": False})
            self._contents[name] = contents
        return name

    def mark_modified(self, collection: str) -> None:
        self._contents.pop(collection, None)

    def next_transaction_number(self) -> bson.Int64:
        self._transaction_number += 1
        return bson.Int64(self._transaction_number)


@contextmanager
def _connected(process: harness.Server, field: str = "isWritablePrimary") -> Iterator[Server]:
    process.wait_until(field)
    with closing(Connection(process.port)) as connection:
        yield Server(connection)


@contextmanager
def mongod(program: str, directory: Path) -> Iterator[Server]:
    """A replica set of one member, because transactions and change streams need one."""
    with harness.mongod(program, directory / "mongod", *_MONGOD_FLAGS, *ORACLE_FLAGS) as process:
        harness.initiate(process)
        with _connected(process) as server:
            # The implicit default, a majority, waits for the journal after every write.
            server.require({"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 1}}, "admin")
            yield server


@contextmanager
def cstore(program: str, directory: Path) -> Iterator[Server]:
    with harness.cstore(program, directory / "cstore") as process, _connected(process) as server:
        yield server


def as_mongod(program: str, directory: Path) -> str:
    """A link to cstore, through which it takes mongod's flags."""
    link = directory / "mongod-cstore"
    if not link.exists():
        link.symlink_to(Path(program).resolve())
    return str(link)


@contextmanager
def standalone(program: str, directory: Path, *flags: str) -> Iterator[Server]:
    """A server without --replSet. `program` takes mongod's flags."""
    with harness.mongod(program, directory, *_MONGOD_FLAGS, *flags, replica_set=None) as process, _connected(process) as server:
        yield server


@contextmanager
def member(program: str, directory: Path) -> Iterator[tuple[str, Server]]:
    """The address of a member of a replica set that is not initiated yet, and the member. `program` takes mongod's flags."""
    with harness.mongod(program, directory, *_MONGOD_FLAGS) as process, _connected(process, "ok") as server:
        yield process.address, server
