"""One scenario on a new cluster of one system: healthy writes, writes during the fault, and a check of all acknowledged ones."""

import itertools
import math
import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from harness import wait_for
from injection import HOSTS, Resource
from systems import REQUEST_ERRORS, TIMEOUT_SECONDS, System

# Not a multiple of ten, so that the writes meet every phase of the CPU throttle.
WRITES_PER_SECOND = 21
WARM_UP_WRITES = 20
HEALTHY_WRITES = 2 * WRITES_PER_SECOND
VALUE_BYTES = 3_000
BATCH_KEYS = 100
OVERLOAD_CLIENTS = 64
LOADED_KEYS = OVERLOAD_CLIENTS * BATCH_KEYS


@dataclass
class Result:
    """Latencies are in seconds, in the order of the schedule, and infinite for failed writes."""

    healthy: list[float] = field(default_factory=list)
    faulty: list[float] = field(default_factory=list)
    # In seconds since the fault began.
    leader_changes: list[float] = field(default_factory=list)
    new_terms: int = 0
    events: int = 0
    lost: int = 0

    def recovery_seconds(self) -> float | None:
        """When five normal writes in a row begin, after which three quarters of the writes in any 2 s are normal."""
        limit = 2 * quantile(self.healthy, 0.75)
        is_slow = [latency >= limit for latency in self.faulty]
        window = 2 * WRITES_PER_SECOND
        recovery = None
        for first in reversed(range(len(is_slow) - window + 1)):
            if sum(is_slow[first : first + window]) > window / 4:
                break
            if not any(is_slow[first : first + 5]):
                recovery = first / WRITES_PER_SECOND
        return recovery


@dataclass(frozen=True)
class Scenario:
    title: str
    resource: Resource
    begin: Callable[["Trial"], None]
    # The size of the values that are loaded first, if any are.
    loaded_bytes: int = 0


class Trial:
    def __init__(self, system: System, scenario: Scenario, is_on_follower: bool) -> None:
        self.system, self.machines, self.scenario = system, system.machines, scenario
        self.result = Result()
        self.pool = ThreadPoolExecutor(OVERLOAD_CLIENTS + 2 * TIMEOUT_SECONDS * WRITES_PER_SECOND)
        self.tasks: list[Future[None]] = []
        self.acknowledged: set[int] = set()
        # Reads must reach the keys that the client updates; background load must avoid them.
        first = 0 if scenario.resource == "reads" else -LOADED_KEYS
        self.batches = _batches(first, first + LOADED_KEYS)
        system.start(has_small_cache=scenario.resource == "reads")
        if scenario.loaded_bytes:
            system.load(self.batches, scenario.loaded_bytes)
        wait_for("a leader", self._find_leader, ignore=REQUEST_ERRORS)
        self.victim = (system.leader + is_on_follower) % len(HOSTS)
        self.observer = (system.leader + 2) % len(HOSTS)
        # Each key is written once, and lies in another block than the previous one.
        self.keys = (start + number * 11 % LOADED_KEYS for start in itertools.count(0, LOADED_KEYS) for number in range(LOADED_KEYS))
        for _ in range(WARM_UP_WRITES):
            wait_for("a write", lambda: self._write(next(self.keys), time.monotonic()) < math.inf)

    def measure(self, seconds: int, phase: float) -> None:
        """`phase` shifts the schedule by that fraction of an interval, so that concurrent trials do not write at the same moment."""

        def align() -> None:
            time.sleep((phase - time.monotonic() * WRITES_PER_SECOND) % 1 / WRITES_PER_SECOND)

        try:
            align()
            self.result.healthy = [write.result() for write in self._send(HEALTHY_WRITES)]
            term, leader = self.system.leadership(self.observer)
            if leader != self.system.leader or math.inf in self.result.healthy:
                raise RuntimeError("a write failed or the leader changed before the fault; run on an idle machine")
            align()
            self.tasks.append(self.pool.submit(self._observe, term))
            self.scenario.begin(self)
            # The fault outlasts the last write, which would otherwise look like a recovery.
            self.result.faulty = [write.result() for write in self._send(seconds * WRITES_PER_SECOND)]
        finally:
            self.machines.healed.set()
        for task in self.tasks:
            task.result()
        self.result.events += self.machines.events

    def verify(self) -> None:
        def count_lost() -> bool:
            intact: set[int] = set()
            for keys in _batches(0, max(self.acknowledged) + 1):
                intact.update(key for key, value in self.system.read(keys).items() if self._is_acknowledged(key, value))
            self.result.lost = len(self.acknowledged - intact)
            return True

        wait_for("the written values", count_lost, ignore=REQUEST_ERRORS)
        for member in self.system.members:
            member.assert_running()

    def delay_disk(self, seconds: float = threading.TIMEOUT_MAX) -> None:
        self.machines.disk_delay_seconds = {self.victim: seconds}

    def throttle(self) -> None:
        self.tasks.append(self.pool.submit(self.machines.throttle, self.system.members[self.victim]))

    def drop_large_packets(self) -> None:
        self.machines.drops = lambda ends, size: self.victim in ends and size > 1_400

    def drop_random_packets(self) -> None:
        self.machines.drops = lambda ends, _: self.victim in ends and random.random() < 0.1

    def delay_all_disks(self) -> None:
        self.machines.disk_delay_seconds = dict.fromkeys(range(len(HOSTS)), 0.1)

    def delay_all_links(self) -> None:
        self.machines.link_delay_seconds = 0.04

    def overload(self) -> None:
        self.tasks += [self.pool.submit(self._repeat, partial(self.system.update_many, keys)) for keys in self.batches]

    def query(self) -> None:
        self.tasks.append(self.pool.submit(self._repeat, self.system.heavy_query))

    def _repeat(self, request: Callable[[], None]) -> None:
        while not self.machines.healed.is_set():
            with suppress(*REQUEST_ERRORS):
                request()
                self.result.events += 1

    def _send(self, count: int) -> list[Future[float]]:
        """Keeps the schedule even while earlier writes hang, so that the client's timeout does not decide the recovery time."""
        began = time.monotonic()
        writes = []
        for number in range(count):
            due = began + number / WRITES_PER_SECOND
            time.sleep(max(0, due - time.monotonic()))
            writes.append(self.pool.submit(self._write, next(self.keys), due))
        return writes

    def _write(self, key: int, due: float) -> float:
        try:
            self.system.write(key, _value(key))
        except REQUEST_ERRORS:
            return math.inf
        self.acknowledged.add(key)
        return time.monotonic() - due

    def _is_acknowledged(self, key: int, value: bytes) -> bool:
        return key in self.acknowledged and value == _value(key)

    def _find_leader(self) -> bool:
        _, leader = self.system.leadership(0)
        if leader is not None:
            self.system.leader = leader
        return leader is not None

    def _observe(self, first_term: int) -> None:
        began = time.monotonic()
        while not self.machines.healed.wait(0.2):
            with suppress(*REQUEST_ERRORS):
                term, leader = self.system.leadership(self.observer)
                self.result.new_terms = term - first_term
                if leader is not None and leader != self.system.leader:
                    self.system.leader = leader
                    self.result.leader_changes.append(time.monotonic() - began)


FAULTS = {
    "slow-syncs": Scenario("Syncs take 100 ms", "syncs", partial(Trial.delay_disk, seconds=0.1)),
    "hanging-syncs": Scenario("Syncs hang", "syncs", Trial.delay_disk),
    "slow-reads": Scenario("Disk reads take 100 ms", "reads", partial(Trial.delay_disk, seconds=0.1), VALUE_BYTES),
    "hanging-reads": Scenario("Disk reads hang", "reads", Trial.delay_disk, VALUE_BYTES),
    "throttled": Scenario("Runs for 2 ms of every 100", "cpu", Trial.throttle),
    "large-packets": Scenario("Peer links drop packets over 1,400 bytes", "links", Trial.drop_large_packets),
    "packet-loss": Scenario("Peer links drop 10% of packets", "links", Trial.drop_random_packets),
}
CONTROLS = {
    "all-disks-slow": Scenario("All members' syncs take 100 ms", "syncs", Trial.delay_all_disks),
    "overload": Scenario("Overload", "cpu", Trial.overload, 100),
    "heavy-query": Scenario("One heavy query", "cpu", Trial.query, 100),
    "distant": Scenario("Members are 80 ms apart", "links", Trial.delay_all_links),
}
# The last runs only on request, because it lies between two others.
SCENARIOS = FAULTS | CONTROLS | {"slower-syncs": Scenario("Syncs take 400 ms", "syncs", partial(Trial.delay_disk, seconds=0.4))}


def quantile(values: list[float], fraction: float) -> float:
    return sorted(values)[int(len(values) * fraction)]


def _batches(start: int, stop: int) -> list[range]:
    return [range(first, first + BATCH_KEYS) for first in range(start, stop, BATCH_KEYS)]


def _value(key: int) -> bytes:
    """Random, so that compression does not fit a write into a small packet."""
    return random.Random(key).randbytes(VALUE_BYTES)
