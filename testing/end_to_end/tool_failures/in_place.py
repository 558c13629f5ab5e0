"""Fixed scenarios for the restores that cannot rely on a second copy or on a UUID."""

from datetime import datetime

import formats
import model
from case import Result, Run
from loading import STAGING_PREFIX, Replacement
from model import Collection, require


class HalfDisk(Replacement):
    """A collection that fits on the disk once, but not twice. Only a file of about its size may replace it."""

    variants = ("file", "pipe", "larger file")

    def generate(self) -> None:
        name = (self.databases[0], "large")
        self.old = {name: self._collection(2_000)}
        self.new = {name: self._collection(3_400 if self.variant == "larger file" else 2_000)}
        self.disk_bytes, self.fits = 420 << 20, self.variant == "file"
        self.files = formats.collection_files(("saved", "large"), self.new[name])
        path = "saved/large.bson"
        if self.variant == "pipe":
            self.piped, path = path, "-"
        self.command = ["cstore", "restore", "--uri", self.cluster.uri, "-d", name[0], "-c", name[1], "--drop", f"--from={path}"]

    def verify(self, result: Result) -> None:
        super().verify(result)
        require(("is not replaced atomically" in result.text) == self.fits, "the wrong kind of replacement")

    def _collection(self, count: int) -> Collection:
        return Collection([{"_id": number, "data": self.random.randbytes(100_000)} for number in range(count)])


class Contested(Replacement):
    """Another client interferes at the worst step, so the restore must fail."""

    variants = ("staged series", "new series", "series in place", "collections in place")

    def generate(self) -> None:
        names = [(self.databases[0], name) for name in ("a" if "series" in self.variant else "abc")]
        self.new = {name: self._collection() for name in names}
        self.old = {} if self.variant == "new series" else {name: self._collection() for name in names}
        self.files = {f"input/{name}": data for name, data in formats.directory(self.new).items()}
        self.command = ["cstore", "restore", "--uri", self.cluster.uri, "--drop", "--batchSize=10", "--from=input"]
        self.command += ["--drop-first"] if "in place" in self.variant else []
        # The first renames and inserts are probes.
        self.step = ("before renameCollection", 3) if self.variant == "staged series" else ("before insert", 6)

    def interfere(self) -> None:
        database = self.cluster.client()[self.databases[0]]
        if self.variant == "collections in place":
            database.drop_collection("a")
            return
        require(Run(self).finish().code == 0, "the second restore should have succeeded")
        require(not any(name.startswith(STAGING_PREFIX) for name in database.list_collection_names()), "a temporary collection is left")

    def verify(self, result: Result) -> None:
        require(result.code == 1 and "another client" in result.text, "the interference is not reported")
        found = self.cluster.read()
        if self.variant == "collections in place":
            require(result.text.count("was dropped and is incomplete") == len(self.old), "an unfinished collection is not named")
        for name in self.old:
            is_named = f"{'.'.join(name)} was dropped and is incomplete" in result.text
            require(is_named or found.get(name) in (self.old[name], self.new[name]), f"{name} is incomplete, but not named")

    def _collection(self) -> Collection:
        # Smaller files would not be loaded in parallel.
        extra = {"at": datetime(2026, 1, 1), "padding": " " * 1_000}
        documents = [document | extra for document in model.documents(self.random, 100)]
        return Collection(documents, [], {"timeseries": {"timeField": "at"}} if "series" in self.variant else {})
