"""The tools that write a data directory: the restore of a backup file, and recover."""

import shutil
from contextlib import ExitStack
from pathlib import Path

import formats
import model
from case import Case, Result
from deployment import FLAGS
from harness import cstore
from model import require, require_equal


class RestoreBackup(Case):
    variants = ("file", "pipe")

    def generate(self) -> None:
        self.stored = model.state(self.random, [*self.databases, "config"])
        self.site.other.store(self.stored)
        self.files = {"backup": self.site.output("backup", "--uri", self.site.other.uri, "--out=-")}
        self.piped = "backup" if self.variant == "pipe" else ""
        self.command = ["cstore", "restore", "--data-dir=data", "--from", "-" if self.piped else "backup"]

    def verify(self, result: Result) -> None:
        directory = self.site.disk.path / "data"
        is_unused = {path.name for path in directory.glob("*")} <= {"LOCK", "restoring.new"}
        found = None if is_unused else self.site.serve(directory)
        require(found is not None or result.code != 0, "exit code 0, but no server starts")
        if found is not None:
            require_equal(found, self.stored, "a server starts on an incomplete restore")

    def was_complete(self, result: Result) -> bool:
        return "not empty" in result.text


class Recover(Case):
    """The directory of a killed member. Only the WAL after the stored collections is corrupted or cut."""

    variants = ("lost member", "corrupt WAL")

    def generate(self) -> None:
        self.stored = model.state(self.random, self.databases)
        marker = self.random.randbytes(64)
        home = Path("crashed")
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir()
        with ExitStack() as stack:
            survivor = stack.enter_context(cstore(self.site.server, home / "data", *FLAGS))
            survivor.wait_until()
            client = stack.enter_context(survivor.client())
            model.store(client, self.stored)
            for data in [marker, *(self.random.randbytes(50_000) for _ in range(self.random.choice([2, 12])))]:
                client[model.PROBE[0]][model.PROBE[1]].insert_one({"data": data})
            if self.variant == "lost member":
                stack.enter_context(cstore(self.site.server, home / "lost", *FLAGS, join=survivor)).wait_for_voters(2)
        self.files = {name: data for name, data in formats.read_files(home).items() if name.startswith("data/")}
        self.segment = next(name for name, data in self.files.items() if name.endswith(".wal") and marker in data)
        self.offset = self.files[self.segment].index(marker)
        self.command = ["cstore", "recover", "--data-dir=data", "--yes", "--accept-data-loss"]
        if self.variant == "lost member":
            self.command.append("--force-new-cluster")
        else:
            self.files[self.segment] = self.files[self.segment].replace(marker, marker[::-1])

    def cut_input(self) -> str:
        data = self.files[self.segment]
        length = self.random.randrange(self.offset, len(data))
        formats.write_files(self.site.disk.path, {self.segment: data[:length]})
        return f"{self.segment} cut to {length} bytes"

    def verify(self, result: Result) -> None:
        """After a failure, the repeated run shows whether anything was lost."""
        if result.code == 0:
            require_equal(self.site.serve(self.site.disk.path / "data") or {}, self.stored, "exit code 0")
