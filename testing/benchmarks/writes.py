#!/usr/bin/env python3
"""Times contended and large writes on three members, beside an earlier version and, optionally, MongoDB.

Needs `pymongo`. Each system has its own cluster; they take turns while the others are stopped (SIGSTOP), and ratios are the
medians of those within each round. The load comes from one thread that sends prepared messages, so that it costs little CPU.
"""

import argparse
import asyncio
import multiprocessing
import random
import selectors
import signal
import socket
import statistics
import struct
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import bson
from pymongo.collection import Collection
from pymongo.errors import PyMongoError

import harness

Command = dict[str, Any]
MEMBERS = 3
IDLE_SECONDS = 0.03
DISTANT_ROUND_TRIP_S = 0.080


@dataclass
class Case:
    name: str
    clients: int
    # Fills the collection and returns the commands to time.
    prepare: Callable[[Collection[Any]], list[Command]]
    is_distant: bool = False


def update(collection: Collection[Any], query: Command, **options: bool) -> Command:
    return {"update": collection.name, "updates": [{"q": query, "u": {"$inc": {"n": 1}}, **options}]}


def fill(collection: Collection[Any], documents: int) -> None:
    collection.insert_many({"_id": n, "n": 0, "priority": n * 7919 % 1000, "text": "x" * 200} for n in range(documents))


def hot_counter(operations: int) -> Callable[[Collection[Any]], list[Command]]:
    def prepare(collection: Collection[Any]) -> list[Command]:
        fill(collection, 1)
        return [update(collection, {"_id": 0})] * operations

    return prepare


def job_queue(collection: Collection[Any]) -> list[Command]:
    collection.create_index([("n", 1), ("priority", 1)])
    fill(collection, 5_000)
    claim = {"findAndModify": collection.name, "query": {"n": 0}, "sort": {"priority": 1}, "update": {"$set": {"n": 1}}}
    return [claim] * 4_000


def update_many(collection: Collection[Any]) -> list[Command]:
    fill(collection, 10_000)
    return [update(collection, {}, multi=True)] * 10


def large_document(collection: Collection[Any]) -> list[Command]:
    items = [{"k": n, "text": random.Random(n).randbytes(40).hex()} for n in range(4_600)]
    collection.insert_one({"_id": 0, "n": 0, "items": items})
    return [update(collection, {"_id": 0})] * 300


def contended_upserts(collection: Collection[Any]) -> list[Command]:
    collection.create_index("key", unique=True)
    return [update(collection, {"key": n // 32}, upsert=True) for n in range(8_000)]


def spread_updates(collection: Collection[Any]) -> list[Command]:
    fill(collection, 10_000)
    return [update(collection, {"_id": n * 7919 % 10_000}) for n in range(20_000)]


def inserts(batch: int, operations: int) -> Callable[[Collection[Any]], list[Command]]:
    return lambda collection: [{"insert": collection.name, "documents": [{"text": "x" * 200}] * batch}] * operations


CASES = [
    Case("one counter, 32 clients", 32, hot_counter(20_000)),
    Case("one counter, 32 clients, 80 ms apart", 32, hot_counter(640), is_distant=True),
    Case("sorted job queue, 32 clients", 32, job_queue),
    Case("updateMany of 10,000", 1, update_many),
    Case("$inc in a 500 KB document", 1, large_document),
    Case("upserts on a unique key, 32 clients", 32, contended_upserts),
    Case("updates by _id, 32 clients", 32, spread_updates),
    Case("inserts, 32 clients", 32, inserts(1, 20_000)),
    Case("insertMany of 100", 1, inserts(100, 500)),
]


def message(command: Command) -> bytes:
    body = bson.encode({**command, "$db": "bench"})
    return struct.pack("<iiiiIB", 21 + len(body), 1, 0, 2013, 0, 0) + body


def send_all(port: int, clients: int, commands: list[Command]) -> list[float]:
    """Sends the commands over closed-loop connections, and returns the latency of each."""
    encoded = {id(command): command for command in commands}
    messages = {key: message(command) for key, command in encoded.items()}
    waiting = (messages[id(command)] for command in commands)
    latencies: list[float] = []
    with ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        sent: dict[socket.socket, float] = {}

        def send(connection: socket.socket) -> None:
            if request := next(waiting, None):
                sent[connection] = time.perf_counter()
                connection.sendall(request)

        for _ in range(clients):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            selector.register(connection, selectors.EVENT_READ, connection)
            send(connection)
        while len(latencies) < len(commands):
            for key, _ in selector.select():
                reply = key.data.recv(65_536)
                if missing := struct.unpack_from("<i", reply)[0] - len(reply):
                    reply += key.data.recv(missing, socket.MSG_WAITALL)
                if b"errmsg" in reply:
                    raise RuntimeError(bson.decode(reply[21:]))
                latencies.append(time.perf_counter() - sent[key.data])
                send(key.data)
    return latencies


def delay_traffic(routes: dict[int, int]) -> None:
    """Forwards each port to another, half a round trip late in both directions."""

    async def pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        with suppress(OSError):
            while data := await reader.read(1 << 20):
                loop.call_later(DISTANT_ROUND_TRIP_S / 2, writer.write, data)
        loop.call_later(DISTANT_ROUND_TRIP_S, writer.close)

    async def listen(port: int, target: int) -> None:
        async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with suppress(OSError):
                target_reader, target_writer = await asyncio.open_connection("127.0.0.1", target)
                await asyncio.gather(pump(reader, target_writer), pump(target_reader, writer))

        await (await asyncio.start_server(forward, "127.0.0.1", port)).serve_forever()

    async def listen_on_all() -> None:
        await asyncio.gather(*(listen(port, target) for port, target in routes.items()))

    asyncio.run(listen_on_all())


def cpu_seconds(members: list[harness.Server]) -> list[float]:
    # Linux derives the id of a process's CPU clock from its pid in this way.
    return [time.clock_gettime(~member.pid << 3 | 2) for member in members]


def cpu_seconds_once_idle(members: list[harness.Server]) -> list[float]:
    """Followers apply a write, and all members flush it, after its reply. That time belongs to the write."""
    used, deadline = cpu_seconds(members), time.monotonic() + 30
    while time.monotonic() < deadline:
        time.sleep(IDLE_SECONDS)
        earlier, used = used, cpu_seconds(members)
        if sum(used) - sum(earlier) < IDLE_SECONDS / 4:
            return used
    raise RuntimeError("the members did not become idle")


class Cluster:
    """Three members on 12 ports: client, peer, admin and delayed peer. With `pauses`, they run only during their turns."""

    def __init__(self, stack: ExitStack, program: Path, port: int, directory: Path, is_distant: bool, pauses: bool = True) -> None:
        self.pauses = pauses
        self.ports = range(port, port + 4 * MEMBERS, 4)
        self.members: list[harness.Server] = []
        advertised = 3 if is_distant else 1
        if is_distant:
            proxy = multiprocessing.Process(target=delay_traffic, args=({it + 3: it + 1 for it in self.ports},))
            proxy.start()
            stack.callback(proxy.kill)
        for own in self.ports:
            if program.name == "mongod":
                member = harness.mongod(program, directory / str(own), port=own)
            else:
                join = [f"--join=127.0.0.1:{port + advertised}"] if own > port else []
                member = harness.cstore(program, directory / str(own), f"--peer-advertise=127.0.0.1:{own + advertised}", *join, port=own)
            self.members.append(stack.enter_context(member))
        if program.name == "mongod":
            harness.initiate(*self.members)
        self.leader()
        self.signal(signal.SIGSTOP)

    def signal(self, number: int) -> None:
        if self.pauses:
            for member in self.members:
                member.send(number)

    def leader(self) -> int:
        """Waits until all members have applied a write, and returns the position of the leader."""
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            for position, member in enumerate(self.members):
                member.assert_running()
                with suppress(PyMongoError), member.client() as client:
                    concern = {"w": MEMBERS, "wtimeout": 1_000}
                    if "writeConcernError" not in client.bench.command("insert", "ready", documents=[{}], writeConcern=concern):
                        return position
            time.sleep(0.1)
        raise RuntimeError(f"the members on ports {list(self.ports)} have no leader")

    def cpu_seconds(self) -> list[float]:
        return cpu_seconds(self.members)

    @contextmanager
    def turn(self, name: str) -> Iterator[tuple[int, Collection[Any]]]:
        self.signal(signal.SIGCONT)
        leader = self.leader()
        with self.members[leader].client() as client:
            yield leader, client.bench[name]
        self.signal(signal.SIGSTOP)

    def measure(self, case: Case, name: str) -> tuple[float, float, float]:
        """Seconds per operation: elapsed, of the leader's CPU, and of one follower's."""
        with self.turn(name) as (leader, collection):
            commands = case.prepare(collection)
            before, began = cpu_seconds_once_idle(self.members), time.perf_counter()
            send_all(self.ports[leader], case.clients, commands)
            elapsed = time.perf_counter() - began
            self.leader()
            cpu = [after - earlier for after, earlier in zip(cpu_seconds_once_idle(self.members), before)]
        count = len(commands)
        return elapsed / count, cpu[leader] / count, (sum(cpu) - cpu[leader]) / (MEMBERS - 1) / count


def beside_a_slow_update(cluster: Cluster) -> None:
    """Prints the p99 of inserts alone, and while an update in another collection runs for ten seconds."""
    inner = {"$size": {"$range": [0, {"$add": ["$$this", 1_000_000]}]}}
    pipeline = [{"$set": {"sizes": {"$map": {"input": {"$range": [0, "$rounds"]}, "in": inner}}}}]
    slow = {"update": "slow", "updates": [{"q": {"_id": 0}, "u": pipeline}], "maxTimeMS": 10_000}
    with cluster.turn("slow") as (leader, collection), socket.create_connection(("127.0.0.1", cluster.ports[leader])) as busy:
        collection.insert_one({"_id": 0, "rounds": 1_000_000})
        for label in ("alone", "beside a ten-second update"):
            latencies: list[float] = []
            end = time.monotonic() + 9
            while time.monotonic() < end:
                latencies += send_all(cluster.ports[leader], 1, [{"insert": "quick", "documents": [{}]}] * 100)
            print(f"p99 of inserts {label}: {statistics.quantiles(latencies, n=100)[98] * 1e3:.2f} ms")
            if label == "alone":
                busy.sendall(message(slow))
        if bson.decode(busy.recv(65_536)[21:]).get("code") != 50:
            raise RuntimeError("the slow update did not run until its time limit")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cstore", type=Path, default=Path("target/release/cstore"))
    parser.add_argument("--peer", type=Path, action="append", default=[], help="an earlier cstore, or a program named mongod")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="", help="only the cases whose name contains this")
    parser.add_argument("--base-port", type=int, default=27400, help="the first of 24 ports for each program")
    parser.add_argument("--work-dir", type=Path, default=Path("target"), help="should be on the disk to be measured")
    args = parser.parse_args()
    print("| Case | Time, µs | Leader's CPU, µs | Follower's CPU, µs | Peer | Ratio of times | Leader | Follower |")
    with tempfile.TemporaryDirectory(dir=args.work_dir) as directory, ExitStack() as stack:
        clusters: dict[tuple[int, bool], Cluster] = {}

        def cluster(number: int, is_distant: bool) -> Cluster:
            if (number, is_distant) not in clusters:
                program, port = [args.cstore, *args.peer][number], args.base_port + 24 * number + 12 * is_distant
                clusters[number, is_distant] = Cluster(stack, program, port, Path(directory), is_distant)
            return clusters[number, is_distant]

        for place, case in enumerate(it for it in CASES if args.only in it.name):
            peers = [n for n, peer in enumerate(args.peer, 1) if not (case.is_distant and peer.name == "mongod")]
            samples: dict[int, list[tuple[float, float, float]]] = {number: [] for number in [0, *peers]}
            for turn in range(args.rounds):
                for number in list(samples)[:: -1 if turn % 2 else 1]:
                    samples[number].append(cluster(number, case.is_distant).measure(case, f"case{place}_{turn}"))
            ours = " | ".join(f"{statistics.median(column) * 1e6:,.0f}" for column in zip(*samples[0]))
            for number in peers:
                rounds = [[a / max(b, 1e-9) for a, b in zip(*pair)] for pair in zip(samples[0], samples[number])]
                ratios = " | ".join(f"{statistics.median(column):.2f}" for column in zip(*rounds))
                print(f"| {case.name} | {ours} | {args.peer[number - 1].name} | {ratios} |", flush=True)
        if args.only in "slow update":
            beside_a_slow_update(cluster(0, False))


if __name__ == "__main__":
    main()
