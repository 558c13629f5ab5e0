"""A cluster whose leader can be killed and restarted."""

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import harness
from harness import Server, wait_for
from pymongo.errors import PyMongoError

# Drivers retry only once, so a busy machine must not add an election to the one that a kill causes.
_FLAGS = ["--election-timeout-ms", "1000"]


class Cluster:
    def __init__(self, program: Path, data: Path, logs: Path, flags: Sequence[str]) -> None:
        self._program, self._data, self._logs, self._flags = program, data, logs, [*_FLAGS, *flags]
        self.members: list[Server] = []

    @property
    def uri(self) -> str:
        return "mongodb://" + ",".join(member.address for member in self.members)

    def add(self) -> None:
        """Starts another member, and waits until it votes."""
        data, first = self._data / f"member-{len(self.members) + 1}", next(iter(self.members), None)
        self.members.append(harness.cstore(self._program, data, *self._flags, join=first, logs=self._logs))
        self.members[-1].wait_for_voters(len(self.members))
        self.members[0].wait_until()

    def kill_leader(self) -> int:
        """Sends SIGKILL, and returns the member's position in `members`. All members must be running."""
        wait_for("a leader", self._leaders, ignore=PyMongoError)
        [number] = self._leaders()
        self.members[number].kill()
        return number

    def restart(self, number: int) -> None:
        """Returns once the member serves reads."""
        self.members[number].spawn()
        with self.members[number].client(serverSelectionTimeoutMS=500, readConcernLevel="majority") as client:
            wait_for(f"member {number + 1} to restart", lambda: client.test.absent.find_one() is None, ignore=PyMongoError)

    def _leaders(self) -> list[int]:
        def leads(member: Server) -> bool:
            with member.client() as client:
                return bool(client.admin.command("hello")["isWritablePrimary"])

        return [number for number, member in enumerate(self.members) if leads(member)]


@contextmanager
def started(program: Path, size: int, logs: Path, flags: Sequence[str] = ()) -> Iterator[Cluster]:
    logs.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as data:
        cluster = Cluster(program, Path(data), logs, flags)
        try:
            for _ in range(size):
                cluster.add()
            yield cluster
        finally:
            for member in cluster.members:
                member.kill()
