"""OP_MSG over a socket. A driver would rewrite commands, retry them, and use most of the run's CPU time."""

import socket
import struct

import bson

from values import Document, decode

_OP_MSG = 2013
# Length, request id, id of the request answered, opcode, flags, and the kind of the only section.
_HEADER = struct.Struct("<iiiiIB")
_TIMEOUT_SECONDS = 120


class Connection:
    def __init__(self, port: int) -> None:
        self._port = port
        self._connect()

    def _connect(self) -> None:
        self._socket = socket.create_connection(("127.0.0.1", self._port), _TIMEOUT_SECONDS)
        self._replies = self._socket.makefile("rb")

    def exchange(self, command: Document) -> Document:
        body = bson.encode(command)
        self._socket.sendall(_HEADER.pack(_HEADER.size + len(body), 1, 0, _OP_MSG, 0, 0) + body)
        header = self._replies.read(_HEADER.size)
        if len(header) < _HEADER.size:
            raise ConnectionError(f"the server closed the connection during {command}")
        return decode(self._replies.read(_HEADER.unpack(header)[0] - _HEADER.size))

    def reconnect(self) -> None:
        self.close()
        self._connect()

    def close(self) -> None:
        self._replies.close()
        self._socket.close()
