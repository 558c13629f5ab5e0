"""Three members, and the faults that they suffer."""

import itertools
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from random import Random

from pymongo import MongoClient
from pymongo.errors import PyMongoError
from pymongo.server_description import ServerDescription

import harness
from harness import Argument, Client, Server


class ToolFailure(Exception):
    """A subcommand has exited with an error."""


class Cluster:
    def __init__(self, program: str, work: Path, flags: list[str]) -> None:
        self.program, self.work, self.flags = program, work, flags
        self._numbers = itertools.count(1)
        self._clients: dict[Server, Client] = {}
        self._ports = [harness.free_port() for _ in range(3)]
        self._healed_at = 0.0
        self.members: list[Server] = []
        self.uri = f"mongodb://{','.join(f'127.0.0.1:{port}' for port in self._ports)}/?replicaSet=cstore"
        self.client: Client = MongoClient(
            self.uri, heartbeatFrequencyMS=500, socketTimeoutMS=60_000, server_selector=self._permanent
        )

    def _permanent(self, suitable: list[ServerDescription]) -> list[ServerDescription]:
        """A member that has just joined lacks the versions of older snapshot sessions, so it gets direct reads only."""
        addresses = {(member.host, member.port) for member in self.members}
        return [it for it in suitable if it.address in addresses] or suitable

    def close(self) -> None:
        for server in list(self._clients):
            server.kill()

    def new_path(self, kind: str) -> Path:
        return self.work / f"{kind}-{next(self._numbers)}"

    def start(self, data: Path, *flags: str, port: int) -> Server:
        """Starts a process that `close` ends."""
        server = harness.cstore(self.program, data, *flags, port=port)
        self._clients[server] = server.client(serverSelectionTimeoutMS=2000, socketTimeoutMS=60_000)
        return server

    def discard(self, server: Server) -> None:
        server.kill()
        self._clients.pop(server).close()

    def join_flags(self) -> list[str]:
        return [*self.flags, *(f"--join=127.0.0.1:{member.port + 1}" for member in self.members)]

    def add_member(self, create_data: Callable[[str, Path, int], None] | None = None) -> None:
        """`create_data` runs first, with the program and the member's directory and port."""
        data, port = self.new_path("member"), self._ports[len(self.members)]
        if create_data:
            create_data(self.program, data, port)
        member = self.start(data, *self.join_flags(), port=port)
        self.members.append(member)
        member.wait_for_voters(len(self.members))

    def direct(self, server: Server) -> Client:
        return self._clients[server]

    def run(self, *arguments: Argument) -> str:
        ended = subprocess.run([self.program, *arguments], capture_output=True, text=True, timeout=harness.WAIT_SECONDS_MAX)
        if ended.returncode:
            raise ToolFailure(f"{arguments}: {ended.stdout}{ended.stderr}")
        return ended.stdout

    def metric(self, member: Server, name: str) -> float:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{member.port + 2}/metrics", timeout=60) as page:
            lines = page.read().decode().splitlines()
        return next(float(line.split()[-1]) for line in lines if line.startswith(f"{name} "))

    def applied_index(self) -> int:
        """At least that of every acknowledged write, because a linearizable read comes first."""
        self.client.any.collection.find_one()
        return int(max(it.get("applied_index", 0) for it in self.client.admin.command("cstoreStatus")["members"]))

    def generations(self) -> list[str]:
        """Changes whenever a member installs a snapshot."""
        return [path.read_text() for path in sorted(self.work.glob("member-*/engine/CURRENT"))]

    def had_fault_since(self, moment: float) -> bool:
        return self._healed_at > moment

    def inject_fault(self, rng: Random) -> str:
        """Returns once every member runs again."""
        kind = rng.choices(["kill", "stop", "pause", "kill all"], [4, 2, 2, 1])[0]
        victim, prefers_leader, seconds = rng.choice(self.members), rng.random() < 0.6, rng.uniform(0.1, 2.5)
        if prefers_leader:
            victim = next((it for it in self.members if (it.host, it.port) == self.client.primary), victim)
        victims = self.members if kind == "kill all" else [victim]
        self._healed_at = float("inf")
        for member in victims:
            member.assert_running()
            if kind == "pause":
                member.send(signal.SIGSTOP)
            elif kind == "stop":
                assert member.stop() == 0, member.log()[-2000:]
            else:
                member.kill()
        # The length of the fault, not a wait for a condition.
        time.sleep(seconds)
        for member in victims:
            if kind == "pause":
                member.send(signal.SIGCONT)
            else:
                member.spawn()
        for member in victims:
            self.wait_until_readable(member)
        self._healed_at = time.monotonic()
        return kind

    def wait_until_readable(self, server: Server) -> None:
        def is_readable() -> bool:
            hello = self.direct(server).admin.command("hello")
            return bool(hello["secondary"] or hello["isWritablePrimary"])

        server.wait_for(f"{server.address} to serve reads", is_readable, ignore=PyMongoError)
