"""The tools that write files: dump, export and backup."""

import csv
import io
import json
import shutil
from abc import abstractmethod
from pathlib import Path

import formats
import model
from bson.errors import BSONError
from case import Case, Result
from model import Collection, State, Violation, require, require_equal


class Output(Case):
    """Saves the `selected` part of the `stored` collections as `out`, or to standard output."""

    stored: State
    selected: State

    @abstractmethod
    def parse(self, files: formats.Files) -> State: ...

    def reset(self) -> None:
        super().reset()
        (self.site.disk.path / "unrelated").write_bytes(b"kept")
        self.cluster.store(self.stored)

    def prefix(self) -> list[str]:
        mount = ["unshare", "--mount", "sh", "-c", 'mount --bind out out && exec "$@"', "sh"]
        return mount if self.variant == "mounted file" else []

    def verify(self, result: Result) -> None:
        require_equal(self.cluster.read(), self.stored, "the source has changed")
        everything = formats.read_files(self.site.disk.path)
        require(everything.get("unrelated") == b"kept", "an unrelated file has changed")
        files = {name: data for name, data in everything.items() if Path(name).parts[0] == "out" and ".cstore-partial-" not in name}
        if result.code != 0:
            if files == self.files:
                return
            if any(name.endswith(".cstore-incomplete") for name in files):
                return self._require_rejection()
            # A mounted file cannot be replaced atomically, so the whole output stays beside it until it is copied.
            copies = [data for name, data in everything.items() if name.startswith("cstore-complete-")]
            if copies and not self.has_full_tool_disk:
                files = {"out": copies[0]}
        try:
            found = self.parse({"out": result.stdout} if self.variant == "stdout" else files)
        except (ValueError, LookupError, EOFError, OSError, BSONError, Violation) as error:
            raise Violation("the output is neither old nor new:") from error
        require_equal(found, result.without_skipped(self.selected, found), "the output is incomplete")

    def _require_rejection(self) -> None:
        """The files of a directory are replaced one by one. A restore must not take the mixture for a dump."""
        try:
            self.site.output("restore", "--dry-run", "--from", str(self.site.disk.path / "out"))
        except Violation:
            return
        raise Violation("restore accepts a partly replaced dump")


class Dump(Output):
    variants = ("existing directory", "archive", "new directory", "mounted file", "stdout")
    roles = ("root", "backup")

    def generate(self) -> None:
        self.stored = self.selected = model.state(self.random, [*self.databases, "config"])
        self.command = [*self.tool("dump"), *self.random.choice([[], ["--gzip"]]), f"-j={self.random.choice([1, 4])}"]
        if self.random.random() < 0.3:
            self.command += ["--db", self.databases[0]]
            self.selected = {name: content for name, content in self.stored.items() if name[0] == self.databases[0]}
        if self.variant == "existing directory":
            older = {name: model.collection(self.random, name[0]) for name in self.selected if name[0] == self.databases[0]}
            self.files = {f"out/{name}": data for name, data in formats.directory(older).items()}
        if self.variant.endswith("directory"):
            self.command += ["--out=out", "--overwrite"]
        elif self.variant == "stdout":
            self.command.append("--archive")
        else:
            self.files = {"out": b"an earlier archive"}
            self.command.append("--archive=out")

    def parse(self, files: formats.Files) -> State:
        if self.variant.endswith("directory"):
            # A dump that can see none of an earlier dump's collections leaves their files alone.
            return {} if files == self.files else formats.parse_directory(files)
        return formats.parse_archive(files["out"])


class Export(Output):
    variants = ("json", "parquet", "mounted file", "csv", "stdout")
    roles = ("root", "read")

    def generate(self) -> None:
        self.name = (self.databases[0], self.random.choice(model.COLLECTIONS))
        self.stored = self.selected = {self.name: Collection(model.documents(self.random, self.random.randrange(110, 300)))}
        self.command = [*self.tool("export"), "--db", self.name[0], "--collection", self.name[1]]
        self.command += {"csv": ["--type=csv", "--fields=_id,text,data"], "parquet": ["--type=parquet"]}.get(self.variant, [])
        if self.variant != "stdout":
            self.files = {"out": b"an earlier export"}
            self.command.append("--out=out")

    def parse(self, files: formats.Files) -> State:
        if self.variant == "parquet":
            self.site.other.store({})
            self.site.output("import", "--uri", self.site.other.uri, "-d", self.name[0], "-c", self.name[1], "-", feed=files["out"])
            return self.site.other.read()
        lines = io.StringIO(files["out"].decode())
        if self.variant == "csv":
            return {self.name: Collection([{**row, "_id": int(row["_id"])} for row in csv.DictReader(lines)])}
        return {self.name: Collection([json.loads(line) for line in lines])}


class Backup(Output):
    variants = ("file", "stdout")
    roles = ("root", "backup")
    survives_failover = False

    def generate(self) -> None:
        self.stored = self.selected = model.state(self.random, [*self.databases, "config"])
        self.files = {"out": b"an earlier backup"} if self.variant == "file" else {}
        self.command = ["cstore", "backup", "--uri", self.cluster.uri, "--force", "--out", "out" if self.files else "-"]

    def parse(self, files: formats.Files) -> State:
        shutil.rmtree("restored", ignore_errors=True)
        self.site.output("restore", "--from=-", "--data-dir=restored", feed=files["out"])
        return self.site.serve(Path("restored")) or {}
