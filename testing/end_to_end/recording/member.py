"""The released `cstore` as a cluster of one, and a client that chooses its own sessions and transaction numbers."""

import itertools
import pathlib
import signal
import subprocess
import time
from collections import Counter
from functools import partial
from typing import ClassVar

from bson import Binary, Int64

import harness
from connection import Connection
from values import Document

_PATIENCE_SECONDS = 300
_SESSION_NUMBERS = itertools.count(1)
wait_for = partial(harness.wait_for, seconds=_PATIENCE_SECONDS, poll_seconds=0.2)


def new_session() -> Document:
    """The fields that make a write retryable. A session keeps only its last result, so each write gets its own."""
    return {"lsid": {"id": Binary(next(_SESSION_NUMBERS).to_bytes(16, "big"), 4)}, "txnNumber": Int64(1)}


def has_failed(reply: Document) -> bool:
    return not reply["ok"] or "writeErrors" in reply


class Client:
    """A connection to one database."""

    # How often each command has succeeded and failed, over all clients.
    outcomes: ClassVar[Counter[tuple[str, bool]]] = Counter()

    def __init__(self, port: int, database: str) -> None:
        self.port, self.database = port, database
        self._connection = Connection(port)

    def attempt(self, command: Document) -> Document:
        reply = self._connection.exchange(command | {"$db": command.get("$db", self.database)})
        self.outcomes[next(iter(command)), has_failed(reply)] += 1
        return reply

    def run(self, command: Document) -> Document:
        reply = self.attempt(command)
        assert not has_failed(reply), f"{str(command)[:500]}: {reply}"
        return reply

    def fails(self, command: Document) -> None:
        assert has_failed(self.attempt(command)), f"{command} succeeded"

    def read(self, command: Document) -> list[Document]:
        """Reads a cursor to its end, or a change stream to the present."""
        cursor = self.run(command)["cursor"]
        documents: list[Document] = cursor["firstBatch"]
        while cursor["id"]:
            cursor = self.run({"getMore": Int64(cursor["id"]), "collection": cursor["ns"].split(".", 1)[1]})["cursor"]
            if not cursor["nextBatch"]:
                break
            documents += cursor["nextBatch"]
        return documents


class Member:
    def __init__(self, program: str, work: pathlib.Path, port: int) -> None:
        self.program, self.work, self.port = program, work, port
        self.data_dir = work / "data"
        self._repository_flags: list[str] = []
        self._backups = 0
        self._server: harness.Server | None = None

    def use_repository(self) -> None:
        """From the next start on, backs up to the encrypted repository `repository`, with the key in `backup.key`."""
        repository, key = self.work / "repository", self.work / "backup.key"
        repository.mkdir()
        key.touch(0o600)
        key.write_text("the key of a recorded sample repository, which is public\n")
        self._repository_flags = [f"--backup-to={repository}", f"--backup-key-file={key}", "--backup-wal-interval=1s"]

    def start(self, *flags: str) -> None:
        # With little memory, even small search segments are files.
        flags = (f"--archive-dir={self.work / 'archive'}", "--ttl-seconds=1", "--search-memory=2", *flags, *self._repository_flags)
        self._server = harness.cstore(self.program, self.data_dir, *flags, port=self.port)
        self._server.wait_until(seconds=_PATIENCE_SECONDS)

    def end(self, how: signal.Signals) -> None:
        if self._server:
            self._server.send(how)
            self._server.process.wait()

    def pause(self, seconds: int) -> None:
        assert self._server
        self._server.send(signal.SIGSTOP)
        time.sleep(seconds)
        self._server.send(signal.SIGCONT)

    def client(self, database: str) -> Client:
        return Client(self.port, database)

    def status(self, field: str) -> int:
        return int(self.client("admin").run({"cstoreStatus": 1})["members"][0].get(field, 0))

    def level_above(self, held_level: int) -> int:
        """The feature level, once it has risen."""
        wait_for("the feature level to rise", lambda: self.status("feature_level") > held_level)
        return self.status("feature_level")

    def wait_until_archived(self, index: int) -> None:
        wait_for("the archive", lambda: self.status("archived_index") >= index)

    def wait_for_scheduled_backup(self) -> None:
        """Waits until the repository lists one more backup."""
        def count() -> int:
            command = [self.program, "backup", "--list", str(self.work / "repository"), f"--backup-key-file={self.work}/backup.key"]
            rows = map(str.split, subprocess.run(command, capture_output=True, text=True).stdout.splitlines())
            return sum(len(row) > 2 and row[2].isdigit() for row in rows)

        wait_for("a scheduled backup", lambda: count() > self._backups)
        self._backups = count()

    def backup(self, name: str) -> None:
        command = [self.program, "backup", "--uri", f"mongodb://127.0.0.1:{self.port}", "--out", str(self.work / name)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
