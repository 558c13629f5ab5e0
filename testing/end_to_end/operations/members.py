"""Three members with --auth, a keyfile and continuous backup, in the current directory.

Each member has its own loopback address and the default ports, as if it had a machine to itself.
"""

import json
import os
import pty
import secrets
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from harness import WAIT_SECONDS_MAX, Client, Document, Server, wait_for
from pymongo import MongoClient, timeout
from pymongo.errors import PyMongoError

CSTORE = Path(os.environ["CSTORE"]).resolve()
_PREVIOUS = Path(os.environ.get("CSTORE_PREVIOUS", "$CSTORE_PREVIOUS")).resolve()
ORDERS = 200


def eventually(what: str, condition: Callable[[], object]) -> None:
    wait_for(what, condition, poll_seconds=0.2, ignore=PyMongoError)


class Member(Server):
    def __init__(self, number: int, settings: Document) -> None:
        host = f"127.0.0.{10 + number}"
        self.directory, self.peer = Path(f"db{number}"), f"{host}:17017"
        own = {"data_dir": str(self.directory), "listen": f"{host}:27017", "advertise": f"{host}:27017", "peer_listen": self.peer}
        self.settings = own | {"admin_listen": f"{host}:28017"} | settings
        super().__init__([CSTORE, *self._configure({})], Path(f"db{number}.log"), 27017, host)

    def _configure(self, changes: Document) -> list[str]:
        config = self.directory.with_suffix(".toml")
        config.write_text("".join(f"{key} = {json.dumps(it)}\n" for key, it in (self.settings | changes).items() if it is not None))
        return ["serve", "--config", str(config)]

    def start(self, program: Sequence[str] = (str(CSTORE),), **changes: Any) -> None:
        """Starts the member with settings that apply to this run only. `None` removes one."""
        self.spawn([*program, *self._configure(changes)])

    def restart(self, program: Sequence[str] = (str(CSTORE),), **changes: Any) -> None:
        self.stop()
        self.start(program, **changes)

    def wipe(self) -> None:
        self.kill()
        shutil.rmtree(self.directory)

    def logs(self, text: str) -> None:
        eventually(f"{self.directory} to log {text!r}", lambda: text in self.log())

    def exits(self, text: str) -> None:
        self.process.wait(WAIT_SECONDS_MAX)
        assert text in self.log(), f"{self.directory} exited without logging {text!r}"

    def wait_until_ready(self) -> None:
        health = [str(CSTORE), "health", "--admin", f"{self.host}:28017", "--wait", str(WAIT_SECONDS_MAX)]
        subprocess.run(health, check=True, stdout=subprocess.DEVNULL)


class Cluster:
    def __init__(self) -> None:
        self.members: list[Member] = []
        self.password = secrets.token_hex(16)
        self.uri_options = ""
        self.findings_seen: set[str] = set()
        self._secrets = {name: secrets.token_hex(32) for name in ("cluster.key", "backup.key", "admin.token")}
        self._clients: dict[str, Client] = {}

    def start(self) -> None:
        for name, secret in self._secrets.items():
            Path(name).write_text(secret)
        self.sh("cstore init --data-dir db1 --listen 127.0.0.11:27017 --peer-listen 127.0.0.11:17017")
        for _ in range(3):
            self.add().wait_until_ready()
        self.populate()

    def replace_with_previous_release(self, **changes: Any) -> None:
        """Deletes the cluster, and initializes it again with that program."""
        first = self.members[0]
        self.close()
        for member in self.members:
            member.wipe()
        for member in self.members:
            member.start([str(_PREVIOUS)], join=None if member is first else [first.peer], **changes)
            member.wait_until_ready()
        self.populate()

    def populate(self) -> None:
        self.sh(f"echo $CSTORE_PASSWORD | cstore user add admin --role root --new-password-file - --uri {self.members[0].uri}")
        self.client().shop.orders.insert_many({"_id": number, "data": os.urandom(200)} for number in range(ORDERS))
        self.wait_until_whole()

    def add(self, **changes: Any) -> Member:
        settings = {
            "auth": True,
            "key_file": "cluster.key",
            "admin_token_file": "admin.token",
            "join": [f"127.0.0.{host}:17017" for host in (11, 12, 13)],
            "backup_to": str(Path("backups").absolute()),
            "backup_key_file": "backup.key",
            "backup_wal_interval": "1s",
            "memory_mib": 256,
            # A busy machine must not add elections.
            "election_timeout_ms": 1000,
            "heartbeat_ms": 200,
        }
        self.members.append(Member(len(self.members) + 1, settings | changes))
        return self.members[-1]

    def close(self) -> None:
        self.disconnect()
        for member in self.members:
            member.kill()

    def disconnect(self) -> None:
        while self._clients:
            # A client would wait for a stopped member, to end its sessions.
            with timeout(0.5):
                self._clients.popitem()[1].close()

    def uri(self, user: str = "admin@") -> str:
        return f"mongodb://{user}{','.join(it.address for it in self.members[:3])}/?replicaSet=cstore{self.uri_options}"

    def client(self, member: Member | None = None) -> Client:
        """The administrator's client of the cluster, or of one member."""
        uri = f"{member.uri}/?directConnection=true{self.uri_options}" if member else self.uri("")
        if uri not in self._clients:
            self._clients[uri] = MongoClient(uri, username="admin", password=self.password, heartbeatFrequencyMS=1000)
        return self._clients[uri]

    def status(self) -> Document:
        return self.client().admin.command("cstoreStatus")

    def id_of(self, member: Member) -> int:
        return next(int(it["id"]) for it in self.status()["members"] if it["listen"] == member.address)

    def by_role(self) -> list[Member]:
        """The leader, and then the followers."""
        leader = self.client().admin.command("hello")["primary"]
        return sorted(self.members, key=lambda member: member.address != leader)

    def wait_until_whole(self) -> None:
        """Waits for three voters that acknowledge a write, and checks that each has the orders."""
        for member in self.members[:3]:
            member.wait_until_ready()
        eventually("three voters", lambda: [it["voter"] and it["reachable"] for it in self.status()["members"]] == [True] * 3)
        eventually("a write on all members", lambda: self.write_everywhere({}))
        for member in self.members[:3]:
            eventually(f"the orders on {member.directory}", lambda: self.client(member).shop.orders.count_documents({}) == ORDERS)

    def write_everywhere(self, document: Document) -> bool:
        reply = self.client().shop.command("insert", "marks", documents=[document], writeConcern={"w": 3, "wtimeout": 10_000})
        return reply["n"] == 1 and "writeConcernError" not in reply

    def reconfigure(self, **changes: Any) -> None:
        """Changes the settings of all members, with a rolling restart."""
        for member in self.members:
            member.settings |= changes
            member.restart()
            member.wait_until_ready()

    def run(self, script: str, typed: str = "") -> tuple[int, str]:
        """Runs commands as an operator, who has `typed` a line on the terminal. They must print no secret."""
        environment = {"PATH": f"{Path('bin').absolute()}:{os.environ['PATH']}", "ADMIN": self.uri(), "HOME": os.getcwd()}
        keyboard, terminal = pty.openpty()
        with open(keyboard, "wb", buffering=0) as keys, open(terminal) as stdin:
            keys.write(f"{typed}\n".encode())
            done = subprocess.run(
                ["bash", "-euo", "pipefail", "-c", script],
                env=environment | {"CSTORE_PASSWORD": self.password},
                stdin=stdin,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=WAIT_SECONDS_MAX,
            )
        assert not any(secret in done.stdout for secret in (self.password, *self._secrets.values())), done.stdout
        return done.returncode, done.stdout

    def sh(self, script: str, prints: str = "", code: int = 0, typed: str = "") -> str:
        exit_code, output = self.run(script, typed)
        assert exit_code == code and prints in output, (
            f"{script}: exit code {exit_code}, expected {code} and {prints!r}: {output}"
        )
        return output

    def js(self, script: str, member: Member | None = None) -> str:
        uri = member.uri if member else self.uri("")
        return self.sh(f"cstore shell '{uri}' -u admin -p $CSTORE_PASSWORD --quiet --eval {shlex.quote(script)}")

    def doctor(self, flags: str = "", uri: str = "") -> Document:
        code, output = self.run(f"cstore doctor --json --uri '{uri or self.uri()}' {flags}")
        report: Document = json.loads(output)
        assert code == {"healthy": 0, "problems": 1, "incomplete": 3}[report["verdict"]], output
        assert all(problem["message"] and problem["remedy"] for problem in report["problems"]), output
        return report

    def finds(self, *codes: str, flags: str = "", uri: str = "") -> Document:
        """Waits until `cstore doctor` reports exactly these problems, and returns its report."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            report = self.doctor(flags, uri)
            if {it["code"] for it in report["problems"]} == set(codes) and report["verdict"] != "incomplete":
                self.findings_seen.update(codes)
                return report
            assert time.monotonic() < deadline, f"expected {codes}: {report}"
            time.sleep(1)

    def is_healthy(self) -> None:
        self.wait_until_whole()
        self.finds()
