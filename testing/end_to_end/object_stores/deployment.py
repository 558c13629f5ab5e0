"""The processes and files of one scenario, on fixed loopback ports. The caller provides a network namespace."""

import itertools
import os
import re
import shutil
import subprocess
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness import Server, wait_for
from mock_store import MockStore, Rules

CSTORE = os.environ["CSTORE"]
REPOSITORY = "s3://bucket/backups"
SECRET = "secret-of-the-test"
WAIT_SECONDS_MAX = 180
_PORTS = itertools.count(21000)


def until(what: str, condition: Callable[[], object]) -> None:
    """Polls slowly, because most conditions start a process."""
    wait_for(what, condition, WAIT_SECONDS_MAX, poll_seconds=0.5)


def insert(member: Server, mebibytes: int = 0) -> None:
    with member.client() as client:
        client.shop.orders.insert_one({})
        for _ in range(mebibytes):
            client.shop.orders.insert_many([{"content": os.urandom(1 << 17)} for _ in range(8)])


def content(member: Server, collection: str = "orders") -> list[object]:
    with member.client() as client:
        return list(client.shop[collection].find().sort("_id"))


def metric(member: Server, name: str) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{member.port + 1000}/metrics") as reply:
        found = re.search(rf"^cstore_backup_{name} (\S+)", reply.read().decode(), re.MULTILINE)
    return float(found[1]) if found else 0


def write_and_ship(member: Server, mebibytes: int = 0) -> None:
    insert(member, mebibytes)
    now = time.time()
    until("the write to be restorable", lambda: metric(member, "restorable_timestamp_seconds") > now)


class Deployment:
    def __init__(self, directory: Path, stack: ExitStack) -> None:
        self.directory, self.stack = directory, stack
        self.access = f"--s3-credentials-file={directory}/credentials"
        self.restore = ["restore", "--from", REPOSITORY, "--data-dir", f"{directory}/restored"]

    def use(self, endpoint: str, user: str = "owner", **settings: str) -> None:
        lines = [f"AWS_ENDPOINT_URL={endpoint}", f"AWS_ACCESS_KEY_ID={user}", f"AWS_SECRET_ACCESS_KEY={SECRET}"]
        lines += [f"CSTORE_S3_{name}={value}" for name, value in settings.items()]
        (self.directory / "next").write_text("\n".join(lines))
        (self.directory / "next").replace(self.directory / "credentials")

    def mock(self, rules: Rules, **settings: str) -> MockStore:
        store = self.stack.enter_context(MockStore(rules))
        self.stack.callback(store.shutdown)
        self.use(store.endpoint, **settings)
        return store

    def spawn(self, name: str, arguments: list[str], port: int = 0) -> Server:
        return self.stack.enter_context(Server(arguments, self.directory / f"{name}.log", port))

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text()

    def serve(self, name: str, *flags: str) -> Server:
        port = next(_PORTS)
        arguments = [CSTORE, "serve", f"--data-dir={self.directory}/{name}", f"--listen=127.0.0.1:{port}", *flags]
        member = self.spawn(name, arguments, port)
        member.wait_until()
        return member

    def back_up(self, name: str, *flags: str) -> Server:
        return self.serve(name, self.access, f"--backup-to={REPOSITORY}", "--backup-wal-interval=1s", *flags)

    def run(self, *arguments: str, code: int = 0) -> str:
        done = subprocess.run([CSTORE, *arguments, self.access], capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def assert_restores(self, expected: list[object], *flags: str) -> str:
        output = self.run(*self.restore, *flags)
        restored = self.serve("restored")
        assert content(restored) == expected
        restored.kill()
        shutil.rmtree(self.directory / "restored")
        return output


def transfer(member: Server, command: str, collection: str) -> list[str]:
    place = "--out" if command == "export" else "--file"
    return [command, f"--uri={member.uri}", "--db=shop", f"--collection={collection}", place, "s3://bucket/orders.json"]
