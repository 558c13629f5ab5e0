"""An interactive session of `cstore shell` on a pseudo-terminal. Usage: python shell_terminal.py CSTORE URI"""

import contextlib
import os
import pty
import re
import select
import socket
import sys
import tempfile
import threading
import time
from pathlib import Path

import pymongo

PROMPT = "terminal> "
CONTROL_C, CONTROL_D, UP = "\x03", "\x04", "\x1b[A"
# This update would take hours. The server does not stop a write when its client disconnects.
SUM = "var sum = it => ({$reduce: {input: {$range: [0, 1e4]}, initialValue: 0, in: {$add: ['$$value', it]}}})\r"
SLOW_UPDATE = "db.books.updateMany({$expr: sum(sum(sum({$rand: {}})))}, {$set: {n: 2}})\r"


class Session:
    def __init__(self, home, address):
        self.pid, self.terminal = pty.fork()
        if self.pid == 0:
            os.execve(cstore, [cstore, "shell", address], {"HOME": home, "TERM": "xterm"})
        self.seen = ""
        self.type("", "test> ")

    def type(self, keys, *expected):
        """Sends the keys, and waits for each text in turn."""
        os.write(self.terminal, keys.encode())
        for text in expected:
            while text not in self.seen:
                assert select.select([self.terminal], [], [], 60)[0], f"no {text!r} after {keys!r} in {self.seen!r}"
                self.seen = re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", self.seen + os.read(self.terminal, 4096).decode())
            self.seen = self.seen.split(text, 1)[1]

    def exit_code(self):
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def operations(**fields):
    return client.admin.command("currentOp", **fields)["inprog"]


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, operations()
        time.sleep(0.05)


def relay(listener, replacements):
    """Forwards connections to the server, and replaces bytes in what it forwards."""

    def forward(source, target):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                for old, new in list(replacements.items()):
                    data = data.replace(old, new)
                target.sendall(data)

    while True:
        ends = [listener.accept()[0], socket.create_connection(client.address)]
        for direction in (ends, ends[::-1]):
            threading.Thread(target=forward, args=direction, daemon=True).start()


def check_that_another_process_is_left_alone(home):
    """After a restart or behind a load balancer, the same connection id belongs to another client."""
    process = client.admin.command("hello")["topologyVersion"]["processId"].binary
    listener, replacements = socket.create_server(("127.0.0.1", 0)), dict[bytes, bytes]()
    threading.Thread(target=relay, args=(listener, replacements), daemon=True).start()
    session = Session(home, f"127.0.0.1:{listener.getsockname()[1]}")
    session.type("use terminal\r", "switched to db terminal", PROMPT)
    session.type(SUM, PROMPT)
    for change in ({process: bytes(12)}, {b"processId": b"processXx"}):
        session.type(SLOW_UPDATE)
        wait_until(lambda: operations(ns="terminal.books"))
        replacements.update(change)
        session.type(CONTROL_C, "may still be running", PROMPT)
        replacements.clear()
        [operation] = operations(ns="terminal.books")
        assert not operation.get("killPending")
        client.admin.command("killOp", op=operation["opid"])
        wait_until(lambda: not operations(ns="terminal.books"))
    session.type(CONTROL_D)
    assert session.exit_code() == 0


cstore, uri = sys.argv[1:]
client = pymongo.MongoClient(uri)
with tempfile.TemporaryDirectory() as home:
    session = Session(home, uri)
    session.type("use terminal\r", "switched to db terminal", PROMPT)
    session.type("db.authors.insertOne({\r", "... ")
    session.type("_id: 1})\r", "insertedId: 1", PROMPT)
    session.type("db.autho\t.findOneAndD\t({})\r", "{ _id: 1 }", PROMPT)
    client.terminal.people.insert_one({"_id": 7, "address": {"city": "Oslo"}})
    session.type("db.people.findOne({\r", "... ")
    session.type("'address.ci\t': {$exi\t: true}}, {add\t: 0})\r", "{ _id: 7 }", PROMPT)
    session.type("print('st' + 'arted'); for (;;) {}\r", "started")
    session.type(CONTROL_C, "interrupted", PROMPT)
    session.type("db.authors.watch([], {comment: 'terminal'}).next()\r")
    wait_until(lambda: operations(op="getmore", ns="terminal.authors"))
    session.type(CONTROL_C, "interrupted", PROMPT)
    client.terminal.books.insert_one({})
    session.type(SUM, PROMPT)
    session.type(SLOW_UPDATE)
    wait_until(lambda: operations(ns="terminal.books"))
    session.type(CONTROL_C, "interrupted", PROMPT)
    wait_until(lambda: not operations(ns="terminal.books"))
    session.type("db.authors.countDocuments() + 42\r", "\n42", PROMPT)
    session.type("typeof {user: 'a', pwd: 'secret'}\r", "object", PROMPT)
    session.type(f"{UP}\r", "object", PROMPT)
    session.type(CONTROL_D)
    assert session.exit_code() == 0
    history = Path(home, ".cstore_shell_history")
    assert "secret" not in history.read_text() and history.stat().st_mode & 0o077 == 0

    session = Session(home, uri)
    session.type(f"{UP}\r", "\n42", "test> ")
    session.type("exit\r")
    assert session.exit_code() == 0

    check_that_another_process_is_left_alone(home)
client.drop_database("terminal")
print("editing, completion, interrupts and history work")
