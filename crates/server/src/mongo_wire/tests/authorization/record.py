"""Records in mongodb.txt which user MongoDB authorizes to run which command.

    python record.py PATH_TO_MONGOD [--port PORT]

Starts a temporary one-member replica set on the loopback interface and rewrites the answers in place. To add a case, add a
line `? {command}` and run this script. matrix.rs describes the format. Requires pymongo.
"""

import argparse
import secrets
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bson import json_util
from pymongo import MongoClient

Document = dict[str, Any]
Client = MongoClient[Document]

TABLE = Path(__file__).with_name("mongodb.txt")
PASSWORD = secrets.token_hex(16)
UNAUTHORIZED = 13


def connect(port: int, user: str | None = None) -> Client:
    password = PASSWORD if user else None
    return MongoClient("127.0.0.1", port, directConnection=True, username=user, password=password)


@contextmanager
def replica_set(mongod: Path, port: int) -> Iterator[None]:
    """Runs a primary that enforces access control and has no users."""
    with tempfile.TemporaryDirectory() as directory:
        key = Path(directory, "key")
        key.touch(mode=0o600)
        key.write_text(secrets.token_hex(32))
        arguments = [str(mongod), "--bind_ip", "127.0.0.1", "--port", str(port), "--nounixsocket"]
        arguments += ["--replSet", "rs", "--dbpath", directory, "--keyFile", str(key)]
        with subprocess.Popen(arguments, stdout=subprocess.DEVNULL) as process:
            try:
                with connect(port) as client:
                    client.admin.command("replSetInitiate")
                    while not client.admin.command("hello")["isWritablePrimary"]:
                        time.sleep(0.1)
                yield
            finally:
                process.kill()


def document(line: str) -> Document:
    parsed: Document = json_util.loads(line[line.index("{") :])
    return parsed


def run(client: Client, line: str, check: bool) -> Document:
    command = document(line)
    return client[command.pop("$db", "shop")].command(command, check=check)


def column(client: Client, cases: list[str]) -> list[str]:
    codes = (run(client, case, check=False).get("code") for case in cases)
    return ["-" if code == UNAUTHORIZED else "+" for code in codes]


def record(port: int, lines: list[str]) -> list[str]:
    """Returns the lines of the table with the answers of the server on `port`."""
    positions = [position for position, line in enumerate(lines) if line.startswith(("+", "-", "?"))]
    cases = [lines[position] for position in positions]
    with connect(port) as anonymous, connect(port, "root") as root, connect(port, "tester") as tester:
        anonymous.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
        root.admin.command("createUser", "tester", pwd=PASSWORD, roles=[])
        version = root.server_info()["version"]
        for line in lines:
            if line.startswith("setup "):
                run(root, line, check=True)
        columns = [column(anonymous, cases)]
        for line in lines:
            if line.startswith("user "):
                names = (name.split("@") for name in line.split()[1].split("+") if name != "none")
                root.admin.command("updateUser", "tester", roles=[{"role": role, "db": db} for role, db in names])
                columns.append(column(tester, cases))
    recorded = [f"# Recorded from MongoDB {version} by record.py. Do not edit the answers.", *lines[1:]]
    for position, case, answers in zip(positions, cases, zip(*columns, strict=True), strict=True):
        recorded[position] = f"{''.join(answers)} {case[case.index('{') :]}"
    return recorded


def main() -> None:
    parser = argparse.ArgumentParser(description="Record MongoDB's authorization decisions in mongodb.txt.")
    parser.add_argument("mongod", type=Path, help="the mongod executable")
    parser.add_argument("--port", type=int, default=21200, help="a free port for mongod")
    arguments = parser.parse_args()
    with replica_set(arguments.mongod, arguments.port):
        lines = record(arguments.port, TABLE.read_text().splitlines())
    TABLE.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
