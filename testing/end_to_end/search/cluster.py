"""A cluster on fixed loopback ports, whose leader can be killed and restarted. The caller provides a network namespace."""

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from processes import Server, wait_for

WAIT_SECONDS_MAX = 120
_FIRST_PORT = 31400
# Drivers retry only once, so a busy machine must not add an election to the one that a kill causes.
_FLAGS = ["--election-timeout-ms", "1000"]


class Cluster:
    def __init__(self, program: Path, data: Path, logs: Path, flags: Sequence[str]) -> None:
        self._program, self._data, self._logs, self._flags = program, data, logs, [*_FLAGS, *flags]
        self.members: list[Server] = []

    @property
    def uri(self) -> str:
        return "mongodb://" + ",".join(f"127.0.0.1:{member.port}" for member in self.members)

    def add(self) -> None:
        """Starts another member, and waits until it votes."""
        number = len(self.members)
        self._log(number).unlink(missing_ok=True)
        self.members.append(self._start(number))
        with self.members[number].client() as client:
            wait_for(
                f"member {number + 1} to vote",
                lambda: len(client.admin.command("hello").get("hosts", [])) == number + 1,
                WAIT_SECONDS_MAX,
            )
        self.members[0].wait_until()

    def kill_leader(self) -> int:
        """Sends SIGKILL, and returns the member's position in `members`. All members must be running."""
        wait_for("a leader", self._leaders, WAIT_SECONDS_MAX)
        [number] = self._leaders()
        self.members[number].kill()
        return number

    def restart(self, number: int) -> None:
        """Returns once the member serves reads."""
        self.members[number] = self._start(number)
        with self.members[number].client(serverSelectionTimeoutMS=500, readConcernLevel="majority") as client:
            wait_for(f"member {number + 1} to restart", lambda: client.test.absent.find_one() is None, WAIT_SECONDS_MAX)

    def _leaders(self) -> list[int]:
        def leads(member: Server) -> bool:
            with member.client() as client:
                return bool(client.admin.command("hello")["isWritablePrimary"])

        return [number for number, member in enumerate(self.members) if leads(member)]

    def _log(self, number: int) -> Path:
        return self._logs / f"member-{number + 1}.log"

    def _start(self, number: int) -> Server:
        port = _FIRST_PORT + 3 * number
        arguments = [str(self._program), "serve", "--data-dir", str(self._data / f"member-{number + 1}"), *self._flags]
        for offset, flag in enumerate(("--listen", "--peer-listen", "--admin-listen")):
            arguments += [flag, f"127.0.0.1:{port + offset}"]
        if number > 0:
            arguments += ["--join", f"127.0.0.1:{_FIRST_PORT + 1}"]
        return Server(arguments, port, self._log(number))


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
