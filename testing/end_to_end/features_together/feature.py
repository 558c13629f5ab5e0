"""A feature repeats a round of work on its own thread. A round asserts the invariants, and returns once its job has finished."""

import threading
import traceback
from collections.abc import Callable
from random import Random
from typing import TypeVar

from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

import harness
from cluster import Cluster

Result = TypeVar("Result")
DATABASE = "shop"
# The member has restarted, is shutting down, or has lost or never had the leadership. A busy machine causes elections too.
_FAILOVER_CODES = {43, 91, 134, 189, 262, 10107, 11600, 11602, 13435, 13436}


class Feature:
    pause_seconds = 0.2
    # Further errors that only end the round.
    expected_codes: frozenset[int] = frozenset()

    def __init__(self, cluster: Cluster, rng: Random) -> None:
        self.cluster, self.rng, self.database = cluster, rng, cluster.client[DATABASE]
        self.name = type(self).__name__
        self.rounds = 0
        self.failure: str | None = None
        self.last_error: Exception | None = None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)

    def prepare(self) -> None:
        """Runs before the faults."""

    def round(self) -> None:
        raise NotImplementedError

    def is_expected(self, error: Exception) -> bool:
        if isinstance(error, OperationFailure):
            return error.code in _FAILOVER_CODES | self.expected_codes or error.has_error_label("TransientTransactionError")
        return isinstance(error, ConnectionFailure)

    def retry(self, action: Callable[[], Result]) -> Result:
        """Repeats an idempotent action until its outcome is known."""
        results = []

        def has_ended() -> bool:
            try:
                results.append(action())
            except PyMongoError as error:
                if not self.is_expected(error):
                    raise
                self.last_error = error
            return bool(results)

        harness.wait_for(f"a request of {self.name}", has_ended)
        return results[0]

    def _run(self) -> None:
        while not self.stopping.wait(self.pause_seconds):
            try:
                self.round()
                self.rounds += 1
            except Exception as error:
                if not self.is_expected(error):
                    self.failure = traceback.format_exc(limit=5)
                    return
                self.last_error = error
