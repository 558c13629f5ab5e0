"""The source of a migration, and `cstore migrate` as a process."""

import json
import os
from functools import partial
from pathlib import Path

from pymongo.errors import PyMongoError

import harness
from harness import Client, Document, Server

PASSWORD = "s3cr3t-of-the-source"
_WAIT_SECONDS_MAX = 1800
# The servers are killed during some waits.
wait_for = partial(harness.wait_for, ignore=PyMongoError, seconds=_WAIT_SECONDS_MAX)


def mongod(program: str, directory: Path, port: int) -> Server:
    """A replica set of one member that requires authentication."""
    flags = ["--wiredTigerCacheSizeGB", "1", "--oplogSize", "2000"]
    flags += ["--setParameter=diagnosticDataCollectionEnabled=false", "--setParameter=ttlMonitorSleepSecs=1"]
    # Lets the source store documents that are too deep for the target.
    flags += ["--setParameter=maxBSONDepth=220"]
    return harness.mongod(program, directory / "source", "--keyFile", harness.key_file(directory), *flags, port=port)


def initiate(source: Server) -> Client:
    """Returns a client with all privileges. The user `reader` cannot write."""
    harness.initiate(source)
    source.wait_until()
    with source.client() as client:
        client.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
    root = source.client(username="root", password=PASSWORD)
    accounts = [
        {"resource": {"db": "admin", "collection": name}, "actions": ["find"]} for name in ("system.users", "system.roles")
    ]
    root.admin.command("createRole", "readAccounts", privileges=accounts, roles=[])
    root.admin.command("createUser", "reader", pwd=PASSWORD, roles=["readAnyDatabase", "readAccounts"])
    return root


class Migrate(Server):
    """One run of `cstore migrate --json`."""

    def __init__(self, arguments: list[str], output: Path) -> None:
        super().__init__([*arguments, "--json"], output, env={**os.environ, "CSTORE_SOURCE_PASSWORD": PASSWORD})

    def text(self) -> str:
        text = self.log()
        assert PASSWORD not in text
        return text

    def lines(self, kind: str) -> list[Document]:
        parsed = [json.loads(line) for line in self.text().split("\n")[:-1] if line.startswith("{")]
        return [line for line in parsed if line["type"] == kind]

    def status(self) -> Document:
        """The latest progress. The process must be running."""
        assert self.process.poll() is None, self.text()[-3000:]
        return (self.lines("progress") or [{"phase": "starting", "changes": 0}])[-1]

    def wait_until_caught_up(self) -> None:
        seen = len(self.lines("progress"))

        def is_caught_up() -> bool:
            status = self.status()
            return len(self.lines("progress")) > seen and status["phase"] == "following" and status["lagSeconds"] in (0, 1)

        wait_for("the migration to catch up", is_caught_up)

    def expect_exit(self, code: int, *texts: str) -> None:
        assert self.process.wait(_WAIT_SECONDS_MAX) == code, f"expected exit code {code}: {self.text()[-3000:]}"
        for text in texts:
            assert text in self.text(), f"expected {text!r}: {self.text()[-3000:]}"
