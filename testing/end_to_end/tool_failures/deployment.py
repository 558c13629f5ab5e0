"""The servers and disks of the check, in the current directory."""

import os
import shutil
import subprocess
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path

import model
from harness import Client, Server, cstore, free_port, wait_for
from proxy import Proxy
from pymongo import timeout
from pymongo.errors import PyMongoError

PASSWORD = "made-up-password"
FLAGS = ["--memory=256", "--log-segment-kib=256", "--election-timeout-ms=400"]


class Disk:
    """A memory disk."""

    def __init__(self, stack: ExitStack, path: Path) -> None:
        self.path = path.absolute()
        path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2g", "none", self.path], check=True)
        stack.callback(self.path.rmdir)
        stack.callback(subprocess.check_call, ["umount", "--lazy", self.path])

    def used(self) -> int:
        return shutil.disk_usage(self.path).used

    def leave_free(self, size: int = 2 << 30) -> None:
        # A size of 0 means no limit. A remount fails if the files have meanwhile outgrown the new size.
        def remount() -> bool:
            options = f"remount,size={max(1, self.used() + size)}"
            return subprocess.call(["mount", "-o", options, self.path], stderr=subprocess.DEVNULL) == 0

        wait_for("a remount", remount)

    def clear(self) -> None:
        for path in self.path.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()


class Cluster:
    """Members that advertise their proxies. The check's own clients connect directly."""

    def __init__(self, stack: ExitStack, program: Path, name: str, size: int, auth: bool = False) -> None:
        self.proxy, self.auth = Proxy(), auth
        self.disks = [Disk(stack, Path(f"{name}{number}")) for number in range(size)]
        self.members: list[Server] = []
        self._ports = [free_port() for _ in range(size)]
        for number, port in enumerate(self._ports):
            flags = [*FLAGS, f"--advertise=127.0.0.1:{port}", *(["--auth"] if auth else [])]
            first = self.members[0] if self.members else None
            data = self.disks[number].path / f"{name}{number}"
            member = stack.enter_context(cstore(program, data, *flags, join=first, logs=Path.cwd()))
            self.members.append(member)
            self.proxy.listen(port, member)
            member.wait_for_voters(number + 1)
        if auth:
            self.members[0].wait_until()
            with self.members[0].client() as client:
                client.admin.command("createUser", "owner", pwd=PASSWORD, roles=["root"])
        login = {"username": "owner", "password": PASSWORD} if auth else {}
        self._clients = [stack.enter_context(member.client(**login)) for member in self.members]
        if auth:
            self.client().admin.command("createUser", "tool", pwd=PASSWORD, roles=["root"])

    @property
    def uri(self) -> str:
        hosts = ",".join(f"127.0.0.1:{port}" for port in self._ports)
        return f"mongodb://{f'tool:{PASSWORD}@' if self.auth else ''}{hosts}/?replicaSet=cstore&authSource=admin"

    def client(self) -> Client:
        """A client of the current leader."""
        leaders: list[Client] = []

        def find() -> bool:
            leaders[:] = [client for client in self._clients if client.admin.command("hello")["isWritablePrimary"]]
            return len(leaders) == 1

        wait_for("a leader", find, ignore=PyMongoError)
        return leaders[0]

    def store(self, state: model.State) -> None:
        def attempt() -> bool:
            client = self.client()
            client.admin.drop_collection("cstore_migration")
            client[model.PROBE[0]].drop_collection(model.PROBE[1])
            model.store(client, state)
            return True

        wait_for("the initial collections", attempt, ignore=PyMongoError)

    def read(self) -> model.State:
        """Reads until two results agree, because the last commands of a killed tool may still be running."""
        states: list[model.State] = []

        def is_settled() -> bool:
            states.append(model.read(self.client()))
            return states[-2:-1] == states[-1:]

        wait_for("the collections to settle", is_settled, poll_seconds=0, ignore=PyMongoError)
        return states[-1]

    def accepts(self, data: bytes) -> bool:
        try:
            with timeout(2):
                self.client()[model.PROBE[0]][model.PROBE[1]].insert_one({"data": data})
        except PyMongoError:
            return False
        return True

    def follower_disks(self) -> list[Disk]:
        leader = self.client()
        return [disk for disk, client in zip(self.disks, self._clients) if client is not leader]

    def grow_disks(self) -> None:
        for disk in self.disks:
            disk.leave_free()

    def fill(self) -> None:
        for disk in self.disks:
            disk.leave_free(0)
        wait_for("a rejected write", lambda: not self.accepts(os.urandom(32 << 10)))

    def heal(self) -> None:
        self.grow_disks()
        for member in self.members:
            if member.process.poll() is not None:
                member.spawn()
                member.wait_for_voters(len(self.members))
        wait_for("an accepted write", lambda: self.accepts(b""))


class Site:
    """Starts each cluster on first use."""

    def __init__(self, stack: ExitStack, server: Path) -> None:
        self._stack, self.server = stack, server
        self.disk, self._port = Disk(stack, Path("tool")), free_port()

    @cached_property
    def single(self) -> Cluster:
        return Cluster(self._stack, self.server, "single", 1)

    @cached_property
    def replicated(self) -> Cluster:
        return Cluster(self._stack, self.server, "replicated", 3)

    @cached_property
    def secured(self) -> Cluster:
        return Cluster(self._stack, self.server, "secured", 1, auth=True)

    @cached_property
    def other(self) -> Cluster:
        """Suffers no faults: it is the other end of a migration, and the source of input files."""
        return Cluster(self._stack, self.server, "other", 1)

    def output(self, *arguments: str, feed: bytes = b"") -> bytes:
        """Runs a command that prepares or verifies a scenario."""
        done = subprocess.run([self.server, *arguments], input=feed, capture_output=True)
        model.require(done.returncode == 0, f"{arguments[0]} failed: {done.stderr.decode()}")
        return done.stdout

    def serve(self, directory: Path) -> model.State | None:
        """The collections that a server finds in a copy of the directory, or `None` if it refuses to start."""
        shutil.rmtree("served", ignore_errors=True)
        shutil.copytree(directory, "served")
        with cstore(self.server, Path("served"), "--memory=256", port=self._port) as server:
            try:
                server.wait_for("the client port", lambda: server.address in server.log())
                server.wait_until()
            except RuntimeError:
                return None
            with server.client() as client:
                return model.read(client)
