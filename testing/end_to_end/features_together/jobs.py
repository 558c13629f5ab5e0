"""The features that start a background job. A round ends when the job has finished."""

import datetime
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pymongo.database import Database
from pymongo.errors import OperationFailure

from cluster import ToolFailure
from feature import DATABASE
from harness import Document, free_port, wait_for
from ledgers import Renames, TimeSeries, now
from readers import LedgerUser

# A bad hint, and a missing collection, index or build.
_REPLACED_CODES = {2, 26, 27, 276}
_INDEX_KEYS: list[Document] = [{"n": 1}, {"tags": 1, "n": -1}, {"visits": 1}, {"n": "hashed"}]


class Expiry(LedgerUser):
    """Puts expired documents between the rows."""

    def prepare(self) -> None:
        self._expiring = [ledger for ledger in self.ordinary if "capped" not in ledger.options]
        for ledger in self._expiring:
            ledger.collection.create_index("at", expireAfterSeconds=3600)
        self._expiring += [ledger for ledger in self.ledgers if isinstance(ledger, TimeSeries)]

    def round(self) -> None:
        collection, past = self.rng.choice(self._expiring).collection, now() - datetime.timedelta(days=2)
        collection.insert_many({"n": -1, "at": past, "series": number % 4, "text": "row"} for number in range(200))
        wait_for(f"the expiry in {collection.name}", lambda: not collection.find_one({"at": past}), poll_seconds=0.3)


class IndexBuilds(LedgerUser):
    pause_seconds = 0.5

    def round(self) -> None:
        ledger = self.rng.choice(self.ledgers)
        # A measurement field cannot be hashed.
        keys = self.rng.choice(_INDEX_KEYS[:-1] if isinstance(ledger, TimeSeries) else _INDEX_KEYS)
        try:
            name = self.retry(lambda: ledger.collection.create_index(keys))
            ledger.verify(self.database, ledger.acknowledged, hint=name)
            if self.rng.random() < 0.8:
                ledger.collection.drop_index(name)
        except OperationFailure as error:
            if not isinstance(ledger, Renames) or error.code not in _REPLACED_CODES:
                raise


class Comparison(LedgerUser):
    """The members compare their data without being asked."""

    pause_seconds = 1

    def is_expected(self, error: Exception) -> bool:
        return isinstance(error, OSError) and not isinstance(error, TimeoutError)

    def round(self) -> None:
        def values(name: str) -> list[float]:
            return [self.cluster.metric(member, name) for member in self.cluster.members]

        wait_for("a comparison of all data", lambda: any(values("cstore_data_compared_index")), poll_seconds=1)
        assert not any(values("cstore_checksum_mismatches") + values("cstore_diverged_copies")), "a member has diverged"


class Joins(LedgerUser):
    pause_seconds = 3

    def round(self) -> None:
        cluster, wanted, data = self.cluster, self.acknowledged(), self.cluster.new_path("joined")
        member = cluster.start(data, *cluster.join_flags(), *self.rng.choice([[], ["--learner"]]), port=free_port())
        cluster.wait_until_readable(member)
        for ledger, at_least in wanted.items():
            self.retry(lambda: ledger.verify(cluster.direct(member)[DATABASE], at_least))

        def is_removed() -> bool:
            with suppress(ToolFailure):
                cluster.run("member", "remove", member.address, "--uri", cluster.uri)
            return member.address not in cluster.run("member", "list", "--uri", cluster.uri)

        wait_for("the removal of a member", is_removed, poll_seconds=0.5, ignore=ToolFailure)
        assert member.process.poll() in (None, 0), member.log()[-2000:]
        cluster.discard(member)
        shutil.rmtree(data)


class Restoring(LedgerUser):
    pause_seconds = 3

    @contextmanager
    def restored(self, source: Path) -> Iterator[Database[Document]]:
        cluster, data = self.cluster, self.cluster.new_path("restored")
        cluster.run("restore", "--from", source, "--data-dir", data)
        server = cluster.start(data, port=free_port())
        server.wait_until()
        yield cluster.direct(server)[DATABASE]
        cluster.run("check", "--uri", server.uri)
        cluster.discard(server)
        shutil.rmtree(data)


class BackupFiles(Restoring):
    def round(self) -> None:
        wanted, file = self.acknowledged(), self.cluster.new_path("backup")

        def back_up() -> bool:
            assert not file.exists(), "a failed backup has left its file"
            self.cluster.run("backup", "--uri", self.cluster.uri, "--out", file)
            return True

        wait_for("a backup", back_up, poll_seconds=0.5, ignore=ToolFailure)
        with self.restored(file) as database:
            for ledger, at_least in wanted.items():
                ledger.verify(database, at_least)
        file.unlink()


class ContinuousBackup(Restoring):
    @staticmethod
    def flags(work: Path) -> list[str]:
        return [f"--backup-to={work / 'repository'}", "--backup-interval=10s", "--backup-wal-interval=1s"]

    def round(self) -> None:
        wanted, repository = self.acknowledged(), self.cluster.work / "repository"
        index = self.cluster.applied_index()

        def has_later_backup() -> bool:
            rows = map(str.split, self.cluster.run("backup", "--list", repository).splitlines())
            return any(len(row) > 2 and row[2].isdigit() and int(row[2]) > index for row in rows)

        wait_for("a scheduled backup", has_later_backup, poll_seconds=1, ignore=ToolFailure)
        with self.restored(repository) as database:
            for ledger, at_least in wanted.items():
                ledger.verify(database, at_least)


OPTIONAL: list[type[LedgerUser]] = [Expiry, IndexBuilds, Joins, BackupFiles, ContinuousBackup]
