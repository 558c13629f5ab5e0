"""The source, the target and `cstore migrate` as processes on loopback that can be killed and restarted."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.errors import PyMongoError

Document = dict[str, Any]
Client = MongoClient[Document]

PASSWORD = "s3cr3t-of-the-source"
_WAIT_SECONDS_MAX = 1800


def wait_for(what: str, condition: Callable[[], object], seconds: float = _WAIT_SECONDS_MAX) -> None:
    deadline = time.monotonic() + seconds
    while True:
        try:
            if condition():
                return
        except PyMongoError:
            pass
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.02)


class Server:
    def __init__(self, arguments: list[str], port: int, log: Path) -> None:
        self.arguments, self.port, self._log = arguments, port, log
        self.uri = f"mongodb://127.0.0.1:{port}"
        self._process = self._spawn()

    @property
    def pid(self) -> int:
        return self._process.pid

    def _spawn(self) -> subprocess.Popen[bytes]:
        with self._log.open("a") as log:
            return subprocess.Popen(self.arguments, stdout=log, stderr=log)

    def client(self, **options: Any) -> Client:
        return MongoClient(self.uri, directConnection=True, **options)

    def wait_until(self, field: str = "isWritablePrimary") -> None:
        with self.client(serverSelectionTimeoutMS=500) as client:
            wait_for(f"{self.arguments[0]} to start", lambda: client.admin.command("hello")[field], 120)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def send(self, signal: int) -> None:
        self._process.send_signal(signal)

    def crash_and_restart(self) -> None:
        self.kill()
        self._process = self._spawn()
        self.wait_until()


def mongod(program: str, directory: Path, port: int) -> Server:
    """A replica set of one member that requires authentication."""
    (directory / "source").mkdir()
    key = directory / "key"
    key.write_text("k" * 64)
    key.chmod(0o600)
    arguments = [
        program,
        "--bind_ip",
        "127.0.0.1",
        "--port",
        str(port),
        "--nounixsocket",
        "--replSet",
        "rs",
        "--keyFile",
        str(key),
    ]
    arguments += ["--dbpath", str(directory / "source"), "--wiredTigerCacheSizeGB", "1", "--oplogSize", "2000"]
    for parameter in ("diagnosticDataCollectionEnabled=false", "ttlMonitorSleepSecs=1"):
        arguments += ["--setParameter", parameter]
    return Server(arguments, port, directory / "source.log")


def initiate(source: Server) -> Client:
    """Returns a client with all privileges. The user `reader` cannot write."""
    source.wait_until("ok")
    with source.client() as client:
        client.admin.command("replSetInitiate", {"_id": "rs", "members": [{"_id": 0, "host": f"127.0.0.1:{source.port}"}]})
        source.wait_until()
        client.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
    root = source.client(username="root", password=PASSWORD)
    accounts = [
        {"resource": {"db": "admin", "collection": name}, "actions": ["find"]} for name in ("system.users", "system.roles")
    ]
    root.admin.command("createRole", "readAccounts", privileges=accounts, roles=[])
    root.admin.command("createUser", "reader", pwd=PASSWORD, roles=["readAnyDatabase", "readAccounts"])
    return root


def cstore(program: str, directory: Path, ports: list[int]) -> Server:
    arguments = [program, "serve", "--data-dir", str(directory / "target")]
    for flag, port in zip(("--listen", "--peer-listen", "--admin-listen"), ports):
        arguments += [flag, f"127.0.0.1:{port}"]
    return Server(arguments, ports[0], directory / "target.log")


class Migrate:
    """One run of `cstore migrate --json`."""

    def __init__(self, arguments: list[str], output: Path) -> None:
        self._output = output
        environment = {**os.environ, "CSTORE_SOURCE_PASSWORD": PASSWORD}
        with output.open("w") as file:
            self._process = subprocess.Popen([*arguments, "--json"], stdout=file, stderr=file, env=environment)

    def text(self) -> str:
        text = self._output.read_text()
        assert PASSWORD not in text
        return text

    def lines(self, kind: str) -> list[Document]:
        parsed = [json.loads(line) for line in self.text().split("\n")[:-1] if line.startswith("{")]
        return [line for line in parsed if line["type"] == kind]

    def status(self) -> Document:
        """The latest progress. The process must be running."""
        assert self._process.poll() is None, self.text()[-3000:]
        return (self.lines("progress") or [{"phase": "starting", "changes": 0}])[-1]

    def wait_until_caught_up(self) -> None:
        seen = len(self.lines("progress"))

        def is_caught_up() -> bool:
            status = self.status()
            return len(self.lines("progress")) > seen and status["phase"] == "following" and status["lagSeconds"] in (0, 1)

        wait_for("the migration to catch up", is_caught_up)

    def expect_exit(self, code: int, *texts: str) -> None:
        assert self._process.wait(_WAIT_SECONDS_MAX) == code, f"expected exit code {code}: {self.text()[-3000:]}"
        for text in texts:
            assert text in self.text(), f"expected {text!r}: {self.text()[-3000:]}"

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
