"""Decides whether a query costs cstore much more than MongoDB."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum

from datasets import MEASUREMENTS, Dataset
from meter import Cost, Failure, Measurement, Meter
from queries import Query

# A cost is excessive above a multiple of MongoDB's, plus an allowance for noise and for choices between short scans.
_CPU_FACTOR_MAX, _CPU_ALLOWANCE_MS = 1.5, 1.0
_WORK_FACTOR_MAX, _WORK_ALLOWANCE = 2, 500
# The least cost of these runs counts, because background threads and other processes only add to it.
_RUNS_MIN, _RUNS_MAX = 2, 5


class Excess(Enum):
    ERROR = "an error"
    SIZE = "a result of another size"
    WORK = "keys and documents examined"
    FIRST_BATCH_WORK = "keys and documents examined for the first batch"
    CPU = "CPU time"
    FIRST_BATCH_CPU = "CPU time for the first batch"


@dataclass(frozen=True)
class Outcome:
    query: Query
    theirs: Measurement
    ours: Measurement | Failure

    @property
    def cpu_ratio(self) -> float | None:
        return self.ours.whole.cpu_ms / self.theirs.whole.cpu_ms if isinstance(self.ours, Measurement) else None

    def excesses(self) -> Iterator[Excess]:
        """The most serious first."""
        if isinstance(self.ours, Failure):
            yield Excess.ERROR
            return
        if self.ours.size != self.theirs.size:
            yield Excess.SIZE
        whole, first_batch = (self.ours.whole, self.theirs.whole), (self.ours.first_batch, self.theirs.first_batch)
        # In a time series, MongoDB counts buckets and cstore counts measurements.
        has_same_unit = self.query.collection != MEASUREMENTS
        for excess, is_found in (
            (Excess.WORK, has_same_unit and _examines_more(*whole)),
            (Excess.FIRST_BATCH_WORK, has_same_unit and _examines_more(*first_batch)),
            (Excess.CPU, _computes_more(*whole)),
            (Excess.FIRST_BATCH_CPU, _computes_more(*first_batch)),
        ):
            if is_found:
                yield excess


def _examines_more(ours: Cost, theirs: Cost) -> bool:
    """A scan of cached vectors replaces indexes on purpose, and counts documents that it does not read. So it must also be slower."""
    work_max = _WORK_FACTOR_MAX * (theirs.keys + theirs.documents) + _WORK_ALLOWANCE
    return ours.keys + ours.documents > work_max and ours.cpu_ms > theirs.cpu_ms


def _computes_more(ours: Cost, theirs: Cost) -> bool:
    return ours.cpu_ms > _CPU_FACTOR_MAX * theirs.cpu_ms + _CPU_ALLOWANCE_MS


def _cheaper(one: Measurement, other: Measurement) -> Measurement:
    first_batch = min(one.first_batch, other.first_batch, key=lambda cost: cost.cpu_ms)
    return replace(other, first_batch=first_batch, whole=min(one.whole, other.whole, key=lambda cost: cost.cpu_ms))


class Comparison:
    def __init__(self, mongod: Meter, cstore: Meter, data: Dataset) -> None:
        self._mongod, self._cstore, self._data = mongod, cstore, data
        mongod.load(data)
        cstore.load(data)

    def outcome(self, query: Query) -> Outcome | None:
        """None if MongoDB rejects the query, or does not answer in time."""
        best: Outcome | None = None
        for run in range(1, _RUNS_MAX + 1):
            # Both servers run every query, which keeps their changes in step.
            theirs, ours = self._mongod.measure(self._data, query), self._cstore.measure(self._data, query)
            if isinstance(theirs, Failure):
                return None
            if isinstance(ours, Failure):
                return Outcome(query, theirs, ours)
            if best and isinstance(best.ours, Measurement):
                theirs, ours = _cheaper(best.theirs, theirs), _cheaper(best.ours, ours)
            best = Outcome(query, theirs, ours)
            if run >= _RUNS_MIN and not any(best.excesses()):
                break
        return best
