"""An interactive session of `cstore shell` on a pseudo-terminal. Usage: python shell_terminal.py CSTORE URI"""

import os
import pty
import re
import select
import sys
import tempfile
import time
from pathlib import Path

import pymongo

PROMPT = "terminal> "
CONTROL_C, CONTROL_D, UP = "\x03", "\x04", "\x1b[A"


class Session:
    def __init__(self, home):
        self.pid, self.terminal = pty.fork()
        if self.pid == 0:
            os.execve(cstore, [cstore, "shell", uri], {"HOME": home, "TERM": "xterm"})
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


cstore, uri = sys.argv[1:]
client = pymongo.MongoClient(uri)
with tempfile.TemporaryDirectory() as home:
    session = Session(home)
    session.type("use terminal\r", "switched to db terminal", PROMPT)
    session.type("db.authors.insertOne({\r", "... ")
    session.type("_id: 1})\r", "insertedId: 1", PROMPT)
    session.type("db.autho\t.findOneAndD\t({})\r", "{ _id: 1 }", PROMPT)
    session.type("print('st' + 'arted'); for (;;) {}\r", "started")
    session.type(CONTROL_C, "interrupted", PROMPT)
    session.type("db.authors.watch([], {comment: 'terminal'}).next()\r")
    wait_until(lambda: operations(op="getmore", ns="terminal.authors"))
    session.type(CONTROL_C, "interrupted", PROMPT)
    # This update would take hours. The server does not stop a write when its client disconnects.
    client.terminal.books.insert_one({})
    session.type("var sum = it => ({$reduce: {input: {$range: [0, 1e4]}, initialValue: 0, in: {$add: ['$$value', it]}}})\r", PROMPT)
    session.type("db.books.updateMany({$expr: sum(sum(sum({$rand: {}})))}, {$set: {n: 2}})\r")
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

    session = Session(home)
    session.type(f"{UP}\r", "\n42", "test> ")
    session.type("exit\r")
    assert session.exit_code() == 0
client.drop_database("terminal")
print("editing, completion, interrupts and history work")
