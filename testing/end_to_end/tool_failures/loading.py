"""The tools that write collections: restore, import and migrate."""

import csv
import io
import json
import signal

import formats
import model
from case import Case, Result
from model import Collection, Name, State, require, require_equal

STAGING_PREFIX = "tmp.restore."


class Replacement(Case):
    """Replaces some of the `old` collections with the `new` ones."""

    old: State
    new: State
    waits_for_predecessor = True

    def reset(self) -> None:
        super().reset()
        self.cluster.store(self.old)

    def verify(self, result: Result) -> None:
        found = self.cluster.read()
        has_failed_cleanup = self.has_full_server_disk and f"cannot drop the collections {STAGING_PREFIX}" in result.text
        if result.code != 0 or self.has_rival or has_failed_cleanup:
            found = {name: content for name, content in found.items() if not name[1].startswith(STAGING_PREFIX)}
        require_equal(found | self.new, self.old | self.new, "an unselected collection has changed")
        if result.code == 0:
            require_equal(found, self.old | self.new, "exit code 0")
        for name in self.new.keys() & self.old.keys():
            is_whole = found.get(name) in (self.old[name], self.new[name])
            is_excused = name not in found and self._may_be_missing(name, result)
            require(is_whole or is_excused, f"neither old nor new: {'.'.join(name)} has {found.get(name)}")

    def _may_be_missing(self, name: Name, result: Result) -> bool:
        """No command exchanges a view and a collection, so a kill can fall between the drop and the next step."""
        changes_kind = ("viewOn" in self.old[name].options) != ("viewOn" in self.new[name].options)
        is_announced = f"{'.'.join(name)} is not replaced atomically" in result.text
        return changes_kind and (self.has_rival or (result.code == -signal.SIGKILL and is_announced))


class Restore(Replacement):
    variants = ("directory", "pipe", "renamed files", "archive", "loose files", "one database", "one file", "config", "other names")
    roles = ("root", "restore")

    def generate(self) -> None:
        random = self.random
        if self.variant == "config":
            self.databases[0] = "config"
        first = self.databases[0]
        self.new = model.state(random, self.databases)
        self.old = model.state(random, self.databases) | {name: model.collection(random, name[0]) for name in list(self.new)[:3]}
        parallel = random.choice([1, 2])
        files, path, flags = formats.directory(self.new), "input", []
        extra = Collection(model.documents(random, 120))
        match self.variant:
            case "renamed files":
                original = random.choice([name for name in self.old if name[0] == first])
                self.new.pop(original, None)
                files = formats.directory(self.new) | formats.collection_files((first, "renamed"), extra, original[1])
                self.new[first, "renamed"] = extra
            case "loose files":
                files |= formats.collection_files((".", "loose"), extra)
            case "one database" | "config":
                self.new = {name: content for name, content in self.new.items() if name[0] == first}
                files, path, flags = formats.directory(self.new), f"input/{first}", ["--db", first]
            case "one file":
                target = random.choice(list(self.old))
                self.new, files = {target: extra}, formats.collection_files(("saved", "one"), extra)
                path, flags = "input/saved/one.bson", ["--db", target[0], "--collection", target[1]]
            case "other names":
                files = formats.directory({(database + "_saved", name): content for (database, name), content in self.new.items()})
                flags = ["--nsFrom", "$db$_saved.$name$", "--nsTo", "$db$.$name$"]
            case "archive" | "pipe":
                files, path = {"all": formats.archive(self.new, random, parallel)}, "input/all"
        self.files = {f"input/{name}": data for name, data in files.items()}
        if random.random() < 0.3:
            path += ".gz" if path in self.files else ""
            self.files, flags = formats.compressed(self.files), [*flags, "--gzip"]
        if self.variant == "pipe":
            self.piped, path = path, "-"
        self.command = [*self.tool("restore"), "--drop", "--batchSize=50", f"-j={parallel}", *flags]
        source = "--from" if self.command[0] == "cstore" else "--archive" if self.variant in ("archive", "pipe") else "--dir"
        self.command.append(f"{source}={path}")

    def verify(self, result: Result) -> None:
        super().verify(result)
        if self.variant == "loose files" and result.code == 0:
            require("loose.bson" in result.text, "a skipped file is not named")


class Import(Replacement):
    variants = ("jsonl", "tsv", "csv", "json", "parquet")
    roles = ("root", "readWrite")

    def generate(self) -> None:
        self.old = model.state(self.random, self.databases[:1])
        name = self.random.choice(list(self.old))
        self.new = {name: Collection(model.documents(self.random, self.random.choice([5, 130])))}
        # Quotes in TSV are ordinary text only for mongoimport.
        self.command = ["mongoimport", "--uri", self.cluster.uri] if self.variant == "tsv" else self.tool("import")
        self.command += ["--db", name[0], "--collection", name[1], "--drop", "--batchSize=50"]
        self.command += {"jsonl": [], "json": ["--jsonArray"], "parquet": []}.get(self.variant, ["--headerline", "--type", self.variant])
        path = f"input.{self.variant}"
        self.files = {path: self._encode(name)}
        self.piped = self.random.choice(["", path])
        self.command += [] if self.piped else ["--file", path]

    def cut_input(self) -> str:
        return "" if self.variant == "tsv" else super().cut_input()

    def _encode(self, name: Name) -> bytes:
        documents = self.new[name].documents
        rows = [list(documents[0]), *(list(document.values()) for document in documents)]
        match self.variant:
            case "jsonl":
                return "".join(json.dumps(document) + "\n" for document in documents).encode()
            case "json":
                return json.dumps(documents).encode()
            case "tsv":
                return "".join("\t".join(map(str, row)) + "\n" for row in rows).encode()
            case "csv":
                csv.writer(text := io.StringIO(), quoting=csv.QUOTE_NONNUMERIC).writerows(rows)
                return text.getvalue().encode()
        self.site.other.store(self.new)
        return self.site.output("export", "--uri", self.site.other.uri, "-d", name[0], "-c", name[1], "--type=parquet")


class LargeLoad(Replacement):
    """One collection that takes much of the disk. The old one predicts neither the size of the new one nor its compression."""

    variants = ("file", "pipe", "import")

    def generate(self) -> None:
        name = (self.databases[0], "large")
        self.old = {name: self._collection(200, self.random.choice([10_000, 10_000, 4_000]))}
        self.new = {name: self._collection(self.random.choice([150, 200, 500]), 10_000)}
        if self.variant == "import":
            tool, source, path = "import", "--file", "input.json"
            self.files = {path: json.dumps(self.new[name].documents).encode()}
        else:
            tool, source, path = "restore", "--from", "saved/large.bson"
            self.files = {path: formats.collection_files(("saved", "large"), self.new[name])[path]}
        if self.variant == "pipe":
            self.piped, path = path, "-"
        self.command = ["cstore", tool, "--uri", self.cluster.uri, "--db", name[0], "--collection", name[1]]
        self.command += ["--drop", "--batchSize=10", f"{source}={path}"]

    def _collection(self, count: int, random_bytes: int) -> Collection:
        texts = (self.random.randbytes(random_bytes).hex().ljust(20_000) for _ in range(count))
        return Collection([{"_id": number, "text": text} for number, text in enumerate(texts)])


class Migrate(Case):
    """The variant is the side that suffers the fault."""

    variants = ("source", "target")
    # An outage during the first checks ends the command, and the next run starts again.
    survives_failover = False
    waits_for_predecessor = True

    def generate(self) -> None:
        self.source, self.target = self.site.other, self.cluster
        if self.variant == "source":
            self.source, self.target, self.roles = self.target, self.source, ("root", "readAnyDatabase")
        self.selected = model.state(self.random, [self.databases[0], "config"])
        self.kept = model.state(self.random, self.databases[1:])
        self.command = ["cstore", "migrate", "--from", self.source.uri, "--uri", self.target.uri, "--cut-over", "--quiet-period=0"]
        self.command += ["--ns-exclude", f"{self.databases[1]}.*"]

    def reset(self) -> None:
        super().reset()
        self.source.store(self.selected)
        self.target.store(self.kept)

    def verify(self, result: Result) -> None:
        require_equal(self.source.read(), self.selected, "the source has changed")
        found = self.target.read()
        others = {name: content for name, content in found.items() if name not in self.selected}
        require_equal(others, self.kept, "an unselected collection has changed")
        if result.code == 0:
            require_equal(found, self.kept | result.without_skipped(self.selected, found), "exit code 0")

    def was_complete(self, result: Result) -> bool:
        return "was completed and verified" in result.text

    def advised_flags(self, result: Result) -> list[str]:
        """A source with a full disk releases its change history, without which no copy can be brought up to date."""
        may_lack_history = self.has_full_server_disk and self.variant == "source"
        return ["--recopy", "*"] if may_lack_history and "start over with --recopy '*'" in result.text else []
