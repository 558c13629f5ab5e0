"""Server processes on loopback, free ports and waiting, for the test and benchmark scripts.

harness.sh puts this module on Python's path. The benchmarks, which run without it, have a symbolic link.
"""

import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from pymongo import MongoClient
from pymongo.errors import PyMongoError

Document = dict[str, Any]
Client = MongoClient[Document]
Argument = str | Path
Errors = type[Exception] | tuple[type[Exception], ...]

WAIT_SECONDS_MAX = 120
_RESERVED_PORTS = ExitStack()


def wait_for(
    what: str, condition: Callable[[], object], seconds: float = WAIT_SECONDS_MAX, poll_seconds: float = 0.02, ignore: Errors = ()
) -> None:
    """An exception in `condition` ends the wait, unless it is in `ignore`."""
    deadline = time.monotonic() + seconds
    while True:
        cause = None
        try:
            if condition():
                return
        except ignore as error:
            cause = error
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {seconds} s waiting for {what}") from cause
        time.sleep(poll_seconds)


def free_port() -> int:
    """Reserves a port until this process exits, with the next two and with cstore's default admin and peer ports.

    As in the crate `loopback_ports`, a UDP socket is the reservation, and the ports are below those of outgoing connections.
    """
    for port in random.SystemRandom().sample(range(12_000, 16_000), 200):
        with suppress(OSError), ExitStack() as reserved:
            for offset in (0, 1, 2, 1_000, 10_000):
                reserved.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port + offset))
                socket.create_server(("127.0.0.1", port + offset)).close()
            _RESERVED_PORTS.push(reserved.pop_all())
            return port
    raise RuntimeError("no free port on 127.0.0.1")


class Server:
    """A process that starts at once, with a new log file. The end of a `with` block kills it. `options` go to `Popen`."""

    def __init__(self, arguments: Sequence[Argument], log: Path, port: int = 0, host: str = "127.0.0.1", **options: Any) -> None:
        self.host, self.port, self._log, self._options = host, port, log, options
        self.address, self.uri = f"{host}:{port}", f"mongodb://{host}:{port}"
        log.write_bytes(b"")
        self.spawn(arguments)

    def __enter__(self) -> "Server":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def spawn(self, arguments: Sequence[Argument] = ()) -> None:
        """Starts the server after it has exited, by default with the same arguments."""
        self.arguments: list[str] = [str(it) for it in arguments or self.arguments]
        with self._log.open("ab") as log:
            self._log_start = log.tell()
            self.process = subprocess.Popen(self.arguments, stdout=log, stderr=log, **self._options)
        self.pid = self.process.pid

    def send(self, number: int) -> None:
        self.process.send_signal(number)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def stop(self) -> int:
        """Shuts the server down, and returns its exit code."""
        self.send(signal.SIGTERM)
        return self.process.wait(WAIT_SECONDS_MAX)

    def crash_and_restart(self, field: str = "isWritablePrimary") -> None:
        self.kill()
        self.spawn()
        self.wait_until(field)

    def log(self) -> str:
        """The output since the latest start."""
        return self._log.read_bytes()[self._log_start :].decode(errors="replace")

    def client(self, **options: Any) -> Client:
        return MongoClient(self.uri, directConnection=True, **options)

    def wait_for(self, what: str, condition: Callable[[], object], seconds: float = WAIT_SECONDS_MAX, ignore: Errors = ()) -> None:
        """Also fails if the server exits. The error has the end of the log."""
        try:
            wait_for(what, lambda: self.process.poll() is not None or condition(), seconds, 0.05, ignore)
        except TimeoutError as error:
            raise TimeoutError(f"{error}; {self._log} ends with:\n{self.log()[-2000:]}") from error.__cause__
        self.assert_running()

    def assert_running(self) -> None:
        if (code := self.process.poll()) is not None:
            raise RuntimeError(f"{self.arguments[0]} exited with code {code}:\n{self.log()[-2000:]}")

    def wait_until(self, field: str = "isWritablePrimary", seconds: float = WAIT_SECONDS_MAX) -> None:
        """Waits until a field of `hello` is true; with "ok", until the server answers."""
        self._wait_for_hello(field, lambda hello: hello.get(field), seconds)

    def wait_for_feature_level(self, level: int) -> None:
        """A new cluster reaches its level shortly after it has a leader."""
        with self.client() as client:
            self.wait_for(f"feature level {level}", lambda: client.admin.command("cstoreStatus")["feature_level"] >= level)

    def wait_for_voters(self, count: int, seconds: float = WAIT_SECONDS_MAX) -> None:
        self._wait_for_hello(f"{count} voters", lambda hello: len(hello.get("hosts", [])) == count, seconds)

    def _wait_for_hello(self, what: str, condition: Callable[[Document], object], seconds: float) -> None:
        with self.client(serverSelectionTimeoutMS=500) as client:
            self.wait_for(f"{what} on {self.address}", lambda: condition(client.admin.command("hello")), seconds, PyMongoError)


def serve_arguments(data: Path, port: int, join: Server | None = None) -> list[Argument]:
    """For a member that listens for clients on `port`, for peers on the next port, and for HTTP on the one after that."""
    addresses = [f"--{name}=127.0.0.1:{port + n}" for n, name in enumerate(("listen", "peer-listen", "admin-listen"))]
    return ["serve", "--data-dir", data, *addresses, *([f"--join=127.0.0.1:{join.port + 1}"] if join else [])]


def cstore(
    program: Argument, data: Path, *flags: Argument, port: int = 0, join: Server | None = None, logs: Path | None = None, **options: Any
) -> Server:
    """Starts a member, without waiting. By default, it has a free port, and logs beside its data directory."""
    port = port or free_port()
    return Server([program, *serve_arguments(data, port, join), *flags], (logs or data.parent) / f"{data.name}.log", port, **options)


def mongod(
    program: Argument, data: Path, *flags: Argument, port: int = 0, replica_set: str | None = "rs", logs: Path | None = None
) -> Server:
    """Like `cstore`, for a program that takes mongod's flags."""
    port = port or free_port()
    data.mkdir()
    arguments = [program, "--bind_ip", "127.0.0.1", "--port", str(port), "--nounixsocket", "--dbpath", data, *flags]
    arguments += ["--replSet", replica_set] if replica_set else []
    return Server(arguments, (logs or data.parent) / f"{data.name}.log", port)


def initiate(*members: Server, settings: Callable[[int], Document] = lambda _: {}) -> None:
    """Initiates the replica set `rs`, without waiting for its election. `settings` configures the member at each position."""
    for member in members:
        member.wait_until("ok")
    hosts = [{"_id": number, "host": member.address, **settings(number)} for number, member in enumerate(members)]
    with members[0].client() as client:
        client.admin.command("replSetInitiate", {"_id": "rs", "members": hosts})


def key_file(directory: Path) -> Path:
    """Writes a keyfile, which is the same in every directory."""
    path = directory / "key"
    path.touch(0o600)
    path.write_text("k" * 64)
    return path
