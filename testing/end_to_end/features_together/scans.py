"""The background scans whose steps have a fixed size, beside a writer that adds more than their ordinary steps read."""

import itertools
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import harness
from feature import DATABASE
from harness import Document, wait_for
from ledgers import now
from readers import LedgerUser

_KEYS_PER_DOCUMENT = 3000
_ARRAY_SCAN_DOCUMENT: Document = {"tags": [1], "padding": bytes(70_000)}


class OutrunScan(LedgerUser):
    pause_seconds = 3.0

    def while_writing(self, write: Callable[[], object], job: Callable[[], object]) -> None:
        """Both must be safe to repeat."""
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(self.retry, job)

            def has_ended() -> bool:
                self.retry(write)
                return running.done()

            wait_for(f"the scan of {self.name}", has_ended, poll_seconds=0)
            running.result()


class UniqueConversions(OutrunScan):
    def round(self) -> None:
        collection, keys = self.database[self.name], itertools.count()

        def write() -> None:
            collection.insert_one({"keys": list(itertools.islice(keys, _KEYS_PER_DOCUMENT))})

        collection.drop()
        name = collection.create_index("keys")
        for _ in range(3):
            write()
        for option in ("prepareUnique", "unique", "forceNonUnique"):
            self.while_writing(write, lambda: self.database.command("collMod", self.name, index={"name": name, option: True}))
            index = collection.index_information()[name]
            assert {flag for flag in ("prepareUnique", "unique") if index.get(flag)} == {option} - {"forceNonUnique"}, index
        assert (report := self.database.command("validate", self.name))["valid"], report


class SeriesIndexes(OutrunScan):
    def round(self) -> None:
        collection = self.database[self.name]

        def write() -> None:
            collection.insert_many({"at": now(), "series": 1} for _ in range(2000))

        collection.drop()
        self.database.command("create", self.name, timeseries={"timeField": "at", "metaField": "series"})
        for _ in range(3):
            write()
        self.while_writing(write, lambda: collection.create_index("series", perSeries=True))
        assert (report := self.database.command("validate", self.name))["valid"], report


class ArrayScan(OutrunScan):
    """The scan of a capped collection whose indexes became multikey below feature level 9. It runs once."""

    pause_seconds = 0.5

    @classmethod
    def create_old_data(cls, program: str, data: Path, port: int) -> None:
        with harness.cstore(program, data, "--hold-feature-level=8", port=port) as server:
            server.wait_until()
            with server.client() as client:
                collection = client[DATABASE].create_collection(cls.__name__, capped=True, size=14 << 20)
                # With this many indexes, a step reads one document.
                for number in range(30):
                    collection.create_index(["tags", f"n{number}"])
                collection.insert_many(dict(_ARRAY_SCAN_DOCUMENT) for _ in range(200))
            assert server.stop() == 0

    def round(self) -> None:
        collection = self.database[self.name]

        def is_scanned() -> bool:
            # Two bounds intersect only on a field that is known to hold no arrays.
            plan = collection.find({"tags": 2, "n0": {"$gt": 1, "$lt": 5}}).hint("tags_1_n0_1").explain()
            return "(1, 5)" in str(plan["queryPlanner"]["winningPlan"])

        if is_scanned():
            return
        self.while_writing(
            lambda: collection.insert_many(dict(_ARRAY_SCAN_DOCUMENT) for _ in range(4)),
            lambda: wait_for("the scan for arrays", is_scanned, poll_seconds=0.3),
        )


OPTIONAL: list[type[LedgerUser]] = [UniqueConversions, SeriesIndexes, ArrayScan]
