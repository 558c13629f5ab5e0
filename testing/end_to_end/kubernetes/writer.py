"""A driver with default settings that inserts throughout a procedure."""

import contextlib
import itertools
import threading
from collections.abc import Iterator

from control_plane import Object
from processes import wait_for
from pymongo import MongoClient
from pymongo.errors import PyMongoError

PAUSE_SECONDS = 0.2


class Writer(threading.Thread):
    def __init__(self, client: MongoClient[Object]) -> None:
        super().__init__(daemon=True)
        self.collection = client.shop.writes
        self.stopping = threading.Event()
        self.acknowledged: list[int] = []
        self.errors: list[PyMongoError] = []
        self.at_risk: set[int] = set()

    def run(self) -> None:
        for number in itertools.takewhile(lambda _: not self.stopping.wait(PAUSE_SECONDS), itertools.count()):
            try:
                self.acknowledged.append(self.collection.insert_one({"_id": number}).inserted_id)
            except PyMongoError as error:
                self.errors.append(error)

    def progress(self) -> int:
        """Waits for more writes, and returns the last."""
        count = len(self.acknowledged)
        wait_for("acknowledged writes", lambda: len(self.acknowledged) > count + 2)
        return self.acknowledged[-1]

    def allow_loss_after(self, last_safe: int) -> None:
        """Applies only to the writes so far."""
        self.at_risk.update(number for number in self.acknowledged if number > last_safe)


@contextlib.contextmanager
def writes(client: MongoClient[Object], is_outage: bool = False) -> Iterator[Writer]:
    """Inserts must succeed before and after the block, and be stored. They may fail only in an outage."""
    writer = Writer(client)
    writer.collection.drop()
    writer.start()
    try:
        writer.progress()
        yield writer
        writer.progress()
    finally:
        writer.stopping.set()
        writer.join()
    lost = set(writer.acknowledged) - set(writer.collection.distinct("_id"))
    assert lost <= writer.at_risk, f"lost writes: {sorted(lost - writer.at_risk)}"
    assert is_outage or not writer.errors, writer.errors
    counts = f"{len(writer.acknowledged)} writes acknowledged, {len(lost)} lost, {len(writer.errors)} failed"
    print(f"  {threading.current_thread().name}: {counts}", flush=True)
