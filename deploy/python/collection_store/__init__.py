"""Temporary Collection Store replica sets for tests.

    with ReplicaSet(members=3) as replica_set:
        client = pymongo.MongoClient(replica_set.uri)
"""

from __future__ import annotations

import atexit
import errno
import os
import random
import socket
import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Literal

__all__ = ["BINARY", "ReplicaSet", "StartError"]

BINARY = Path(__file__).resolve().parent / "bin" / "cstore"
"""The server's executable."""

_SUPERVISOR = Path(__file__).resolve().parent / "supervise.sh"
# `cstore dev` derives each member's admin and peer ports from its client port.
_PORT_OFFSETS = (0, 1_000, 10_000)
# All derived ports stay below 32768, where the ports of outgoing connections begin.
_BASE_PORTS = range(10_000, 22_000)
_PORT_ATTEMPTS_MAX = 200


class StartError(RuntimeError):
    """The replica set did not start. The message includes the server's."""


class ReplicaSet:
    """A running replica set on free loopback ports, with its data in a temporary directory.

    It is stopped and deleted by `stop`, at the end of a `with` block, or when this process exits or is killed.
    """

    uri: str
    """The connection string."""

    def __init__(self, members: Literal[1, 3] = 1, *, flags: Sequence[str] = ()) -> None:
        """Starts the members, passing `flags` to each `cstore serve`, and waits until they are ready. Raises `StartError`."""
        if members not in (1, 3):
            raise ValueError(f"members must be 1 or 3, not {members!r}")
        if isinstance(flags, str):
            raise TypeError("flags must be a list of strings, not a string")
        self._owner = os.getpid()
        self._cleanup = ExitStack()
        try:
            self.uri = self._start(members, flags)
        except BaseException:
            self.stop()
            raise
        atexit.register(self.stop)

    def stop(self) -> None:
        """Stops the members and deletes their data. Does nothing if repeated, or in a forked child."""
        if os.getpid() == self._owner:
            atexit.unregister(self.stop)
            self._cleanup.close()

    def __enter__(self) -> ReplicaSet:
        return self

    def __exit__(self, *exception: object) -> None:
        self.stop()

    def _start(self, members: int, flags: Sequence[str]) -> str:
        base_port = _reserve_ports(members, self._cleanup)
        supervisor = subprocess.Popen(
            ["/bin/sh", str(_SUPERVISOR), str(BINARY), f"--nodes={members}", f"--base-port={base_port}", "--", *flags],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        # Closing the pipe would not be enough while a forked child holds a copy of it.
        self._cleanup.callback(supervisor.communicate, b"\n")
        assert supervisor.stdout
        lines = []
        # `cstore dev` prints the connection string once it is ready, or exits after a minute.
        for line in supervisor.stdout:
            if line.startswith(b"mongodb://"):
                return line.decode().strip()
            lines.append(line.decode(errors="replace"))
        raise StartError(f"cstore did not start:\n{''.join(lines).strip()}")


def _reserve_ports(members: int, cleanup: ExitStack) -> int:
    """Returns a base port whose TCP ports are free. UDP sockets on the same ports keep other replica sets from choosing them."""
    for _ in range(_PORT_ATTEMPTS_MAX):
        # Test runners often seed the global generator.
        base_port = random.SystemRandom().choice(_BASE_PORTS)
        with ExitStack() as reserved:
            try:
                for port in (base_port + member + offset for member in range(members) for offset in _PORT_OFFSETS):
                    reserved.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port))
                    with socket.socket() as probe:
                        probe.bind(("127.0.0.1", port))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise StartError(f"cannot reserve a port on 127.0.0.1: {error}") from error
            else:
                cleanup.push(reserved.pop_all())
                return base_port
    raise StartError(f"no free ports on 127.0.0.1 after {_PORT_ATTEMPTS_MAX} attempts")
