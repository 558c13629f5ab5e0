"""Starts mongod and cstore on loopback, and sends them commands exactly as generated."""

import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import bson

import indexes
from connection import Connection
from values import Document

DATABASE = "differential"
_START_SECONDS_MAX = 120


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


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


@contextmanager
def _started(arguments: list[str], port: int, log: Path, setup: list[Document] | None) -> Iterator[Server]:
    """Runs `setup` and waits until the server is the primary; with None, only until it accepts connections."""
    with log.open("w") as output, subprocess.Popen(arguments, stdout=output, stderr=output) as process:
        deadline = time.monotonic() + _START_SECONDS_MAX

        def pause() -> None:
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"{arguments[0]} did not start:\n{log.read_text()[-2000:]}")
            time.sleep(0.1)

        try:
            while not (connection := _connect(port)):
                pause()
            with closing(connection):
                server = Server(connection)
                for command in setup or []:
                    server.require(command, "admin")
                while setup is not None and not server.run({"hello": 1}, "admin").get("isWritablePrimary"):
                    pause()
                yield server
        finally:
            process.kill()


def wait_until(is_done: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + _START_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.1)


def _connect(port: int) -> Connection | None:
    try:
        return Connection(port)
    except ConnectionRefusedError:
        return None


@contextmanager
def mongod(program: str, directory: Path) -> Iterator[Server]:
    """A replica set of one member, because transactions and change streams need one."""
    [port] = _free_ports(1)
    (directory / "mongod").mkdir()
    arguments = [program, "--bind_ip", "127.0.0.1", "--port", str(port), "--nounixsocket", "--replSet", "rs", "--quiet"]
    arguments += ["--dbpath", str(directory / "mongod"), "--wiredTigerCacheSizeGB", "0.25", "--oplogSize", "100"]
    for parameter in ("enableTestCommands=1", "diagnosticDataCollectionEnabled=false", "internalQueryDisablePlanCache=true"):
        arguments += ["--setParameter", parameter]
    initiate = {"replSetInitiate": {"_id": "rs", "members": [{"_id": 0, "host": f"127.0.0.1:{port}"}]}}
    with _started(arguments, port, directory / "mongod.log", [initiate]) as server:
        # The implicit default, a majority, waits for the journal after every write.
        server.require({"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 1}}, "admin")
        yield server


@contextmanager
def cstore(program: str, directory: Path) -> Iterator[Server]:
    ports = _free_ports(3)
    arguments = [program, "serve", "--data-dir", str(directory / "cstore")]
    for flag, port in zip(("--listen", "--peer-listen", "--admin-listen"), ports):
        arguments += [flag, f"127.0.0.1:{port}"]
    with _started(arguments, ports[0], directory / "cstore.log", []) as server:
        yield server


@contextmanager
def member(program: str, directory: Path) -> Iterator[tuple[str, Server]]:
    """The address of a member of a replica set that is not initiated yet, and the member. `program` takes mongod's flags."""
    [port] = _free_ports(1)
    directory.mkdir()
    arguments = [program, "--bind_ip", "127.0.0.1", "--port", str(port), "--nounixsocket", "--replSet", "rs", "--quiet"]
    arguments += ["--dbpath", str(directory), "--wiredTigerCacheSizeGB", "0.25", "--oplogSize", "100"]
    with _started(arguments, port, directory.with_suffix(".log"), None) as server:
        yield f"127.0.0.1:{port}", server
