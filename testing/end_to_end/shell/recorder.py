"""A proxy between a shell and the server that records the commands of each case, and restores the data between cases."""

import contextlib
import socket
import struct
import threading
from typing import Any

import bson
import pymongo
from bson.codec_options import CodecOptions, DatetimeConversion

Document = dict[str, Any]
OP_MSG = 2013
MORE_TO_COME = 2
CODEC: CodecOptions[Document] = CodecOptions(datetime_conversion=DatetimeConversion.DATETIME_MS)
DOCUMENTS: list[Document] = [
    {"_id": 1, "a": 1, "s": "b", "n": bson.Int64(5), "tags": ["x", "y"], "bytes": b"a", "pattern": bson.Regex("a")},
    {"_id": 2, "a": 2, "s": "B", "n": 2.0},
    {"_id": 3, "a": 3, "s": "a"},
]
# The connections' own traffic, and what mongosh asks on connecting.
UNRECORDED = {"hello", "ismaster", "isMaster", "saslStart", "saslContinue", "endSessions", "buildInfo", "atlasVersion", "getParameter"}
# These would disturb later cases, so the server receives a ping instead.
WITHHELD = {"shutdown", "fsync", "fsyncUnlock", "rotateCertificates", "replSetInitiate", "replSetReconfig", "replSetStepDown",
            "replSetFreeze", "replSetSyncFrom"}
READS = {"find", "getMore", "killCursors", "count", "distinct", "explain", "ping", "listCollections", "listDatabases"}


def command_of(message: bytes) -> Document:
    """The body of an OP_MSG, with its document sequences as arrays."""
    body: Document = {}
    sequences: Document = {}
    at = 20
    while at < len(message):
        end = at + 1 + struct.unpack_from("<i", message, at + 1)[0]
        if message[at] == 0:
            body = bson.decode(message[at + 1:end], CODEC)
        else:
            name, _, documents = message[at + 5:end].partition(b"\0")
            sequences[name.decode()] = bson.decode_all(documents, CODEC)
        at = end
    return body | sequences


class Recorder:
    def __init__(self, port: int) -> None:
        self.port = port
        self.client: pymongo.MongoClient[Document] = pymongo.MongoClient("127.0.0.1", port, directConnection=True)
        # The network namespace is private.
        self.listener = socket.create_server(("127.0.0.1", 27017))
        self.address = f"mongodb://127.0.0.1:{self.listener.getsockname()[1]}"
        self.commands: dict[str, list[Document]] = {}
        self.current: list[Document] = []
        self.changes = {"create"}
        threading.Thread(target=self.accept, daemon=True).start()

    def take(self) -> dict[str, list[Document]]:
        """The commands of each case since the last call."""
        commands, self.commands, self.current = self.commands, {}, []
        return commands

    def accept(self) -> None:
        while True:
            shell, server = self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.port))
            threading.Thread(target=self.forward, args=(shell, server, True), daemon=True).start()
            threading.Thread(target=self.forward, args=(server, shell, False), daemon=True).start()

    def forward(self, source: socket.socket, target: socket.socket, records: bool) -> None:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError), source.makefile("rb") as stream:
            try:
                while header := stream.read(16):
                    length, _, _, opcode = struct.unpack("<4i", header)
                    message = header + stream.read(length - 16)
                    target.sendall(self.record(message) if records and opcode == OP_MSG else message)
            finally:
                target.shutdown(socket.SHUT_RDWR)

    def record(self, message: bytes) -> bytes:
        """Returns the message for the server."""
        command = command_of(message)
        name = next(iter(command))
        if name == "ping" and "comment" in command:
            self.restore()
            self.current = self.commands[command["comment"]["startOf"]] = []
        elif name not in UNRECORDED and command[name] != "atlascli":
            self.current.append(command)
            if name not in READS and (name != "aggregate" or b"$out" in message or b"$merge" in message):
                self.changes.add(name if command["$db"] != "other" else "create")
        # An unacknowledged write could arrive after the data have been restored.
        if name in WITHHELD or message[16] & MORE_TO_COME:
            rest = message[4:20] + b"\0" + bson.encode({"ping": 1, "$db": "admin"})
            return struct.pack("<i", len(rest) + 4) + rest
        return message

    def restore(self) -> None:
        changes, self.changes, db = self.changes, set(), self.client.test
        if not changes:
            return
        if changes & {"createUser", "createRole"}:
            db.command("dropAllUsersFromDatabase")
            db.command("dropAllRolesFromDatabase")
        if changes <= {"insert", "update", "delete", "findAndModify"}:
            db.c.delete_many({})
        else:
            self.client.drop_database("other")
            self.client.drop_database(db)
            db.c.create_index("a")
        db.c.insert_many(DOCUMENTS)
