"""A cluster of local processes whose members can be killed, emptied and replaced."""

import os
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

from harness import WAIT_SECONDS_MAX, Client, Document, Server, free_port, serve_arguments, wait_for
from pymongo import MongoClient
from pymongo.errors import PyMongoError

CSTORE = os.environ["CSTORE"]


class Member(Server):
    def __init__(self, program: str, data: Path, log: Path, flags: list[str]) -> None:
        self.data, self.is_witness, port = data, "--witness" in flags, free_port()
        self.peer_address = f"127.0.0.1:{port + 1}"
        super().__init__([program, *serve_arguments(data, port), *flags], log, port)

    def destroy(self) -> None:
        self.kill()
        shutil.rmtree(self.data)


class Cluster:
    def __init__(self, directory: Path, stack: ExitStack, seed: int) -> None:
        self.directory, self.stack, self.seed = directory, stack, seed
        self.members: list[Member] = []
        self._started = 0

    def launch(self, *flags: str, program: str = CSTORE, volume: Path | None = None) -> Member:
        """Starts a process, without waiting for it or counting it as a member."""
        self._started += 1
        name = f"member{self._started}"
        data = (volume or self.directory) / name
        member = Member(program, data, self.directory / f"{name}.log", [*flags, *self._join()])
        self.stack.enter_context(member)
        return member

    def _join(self) -> list[str]:
        return [f"--join={','.join(it.peer_address for it in self.members)}"] if self.members else []

    def add(self, *flags: str, program: str = CSTORE, volume: Path | None = None) -> Member:
        """Starts a member, and waits until it votes."""
        member = self.launch(*flags, program=program, volume=volume)
        self.members.append(member)
        self.wait_for_vote(member)
        return member

    def restart(self, member: Member) -> None:
        """With the current members as seeds, so that an empty directory joins even if it was the first."""
        member.spawn([it for it in member.arguments if not it.startswith("--join")] + self._join())
        self.wait_for_vote(member)

    def remove(self, member: Member) -> None:
        self.cstore("member", "remove", member.address)
        self.members.remove(member)

    def uri(self) -> str:
        """As in an application, it has only the data members."""
        return f"mongodb://{','.join(it.address for it in self.members if not it.is_witness)}/?replicaSet=cstore"

    def client(self) -> Client:
        client: Client = self.stack.enter_context(MongoClient(self.uri(), socketTimeoutMS=WAIT_SECONDS_MAX * 1000))
        return client

    def cstore(self, *arguments: str) -> str:
        result = subprocess.run([CSTORE, *arguments, f"--uri={self.uri()}"], capture_output=True, text=True, check=False)
        assert result.returncode == 0, f"cstore {' '.join(arguments)}: {result.stdout}{result.stderr}"
        return result.stdout

    def status(self) -> dict[str, Document]:
        """The leader's view of each member, by its address."""
        client: Client = MongoClient(self.uri(), serverSelectionTimeoutMS=2000)
        with client:
            return {it["listen"]: it for it in client.admin.command("cstoreStatus")["members"]}

    def id_of(self, member: Member) -> int:
        return int(self.status()[member.address]["id"])

    def wait_for_vote(self, member: Member) -> None:
        health = [CSTORE, "health", f"--admin=127.0.0.1:{member.port + 2}"]
        # Only the new process can be ready. Until it has joined, the status may describe its predecessor.
        member.wait_for("readiness", lambda: subprocess.run(health, capture_output=True, check=False).returncode == 0)
        member.wait_for("its vote", lambda: self.status().get(member.address, {}).get("voter"), ignore=PyMongoError)

    def make_leader(self, member: Member) -> None:
        self.cstore("member", "transfer-leader", str(self.id_of(member)))

    def assert_whole(self) -> None:
        """The voters are exactly these members, in their roles, and the data members have the same data."""
        expected = {it.address: (True, it.is_witness) for it in self.members}
        wait_for(f"the voters {expected}", ignore=PyMongoError, poll_seconds=0.2,
                 condition=lambda: {at: (it["voter"], it.get("witness", False)) for at, it in self.status().items()} == expected)
        self.cstore("check")

    def mount(self, mib: int) -> Path:
        volume = self.directory / "volume"
        volume.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "none", volume], check=True)
        self.stack.callback(subprocess.check_call, ["umount", "--lazy", str(volume)])
        return volume
