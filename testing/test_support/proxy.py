"""A loopback proxy in front of each member. Every command is two *steps*: its request and its reply."""

import socket
from collections.abc import Callable
from contextlib import suppress
from threading import Thread

from harness import Server

# Receives a step before it is forwarded, and returns whether the connection stays open.
Observer = Callable[[str, Server], bool]
_OP_MSG = 2013
_UNCOUNTED = {"hello", "isMaster", "ismaster", "saslStart", "saslContinue", "ping", "endSessions"}


def forward_all(_step: str, _member: Server) -> bool:
    return True


class Proxy:
    def __init__(self) -> None:
        # A connection keeps the observer that it began with, so an earlier run cannot trigger a later run's fault.
        self.observer: Observer = forward_all

    def listen(self, port: int, member: Server) -> None:
        listener = socket.create_server(("127.0.0.1", port))

        def accept() -> None:
            while True:
                Thread(target=_serve, args=(listener.accept()[0], member, self.observer), daemon=True).start()

        Thread(target=accept, daemon=True).start()


def _serve(client: socket.socket, member: Server, observer: Observer) -> None:
    commands: dict[bytes, str] = {}

    def request(message: bytes) -> bool:
        name = _command_name(message)
        if name in _UNCOUNTED:
            return True
        commands[message[4:8]] = name
        return observer(f"before {name}", member)

    def reply(message: bytes) -> bool:
        name = commands.pop(message[8:12], None)
        return name is None or observer(f"after {name}", member)

    with client, suppress(OSError), socket.create_connection((member.host, member.port)) as server:
        replies = Thread(target=_forward, args=(server, client, reply), daemon=True)
        replies.start()
        _forward(client, server, request)
        replies.join()


def _forward(source: socket.socket, sink: socket.socket, admits: Callable[[bytes], bool]) -> None:
    with suppress(OSError), source.makefile("rb") as stream:
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while len(prefix := stream.read(4)) == 4:
            length = int.from_bytes(prefix, "little")
            message = prefix + stream.read(length - 4)
            if len(message) < length or not admits(message):
                break
            sink.sendall(message)
    for end in source, sink:
        with suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


def _command_name(message: bytes) -> str:
    if int.from_bytes(message[12:16], "little") != _OP_MSG:
        return "hello"
    section = 20
    # Document sequences can precede the body.
    while message[section] == 1:
        section += 1 + int.from_bytes(message[section + 1 : section + 5], "little")
    return message[section + 6 : message.index(0, section + 6)].decode()
