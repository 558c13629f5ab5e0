"""Measures the queries that succeed in time at three times a server's capacity. Start it with overload.sh.

The load of `cstore bench` cannot show this: its clients are fixed in number and never give up, so the excess waits in the client.
"""

import argparse
import asyncio
import os
import struct
import tempfile
import time
from collections import Counter
from pathlib import Path

import bson

import harness

SYSTEMS = ["cstore", "mongodb"]
OVERLOAD_FACTOR = 3
PEAK_CLIENTS, PEAK_SECONDS = (2, 16), 2
TIMEOUT_SECONDS = 5
LAG_SECONDS_MAX = 0.25
DOCUMENTS = 3_000
COUNTS = ["offered", "completed", "rejected", "timed out", "failed"]
OP_MSG, TIME_EXPIRED = 2013, 50
# Costs milliseconds, so that one Python process can overload the server.
FILTER = {"$expr": {"$lt": [{"$sum": {"$range": [0, "$n"]}}, 0]}}
QUERY = bson.encode({"find": "c", "filter": FILTER, "maxTimeMS": 1000 * TIMEOUT_SECONDS, "$db": "bench"})
MESSAGE = struct.pack("<5iB", 21 + len(QUERY), 1, 0, OP_MSG, 0, 0) + QUERY


class Pool:
    """Like a driver without a pool limit or retries: it connects on demand, and closes a connection after a timeout."""

    def __init__(self, server: harness.Server) -> None:
        self.server = server
        self.idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
        self.outcomes: Counter[str] = Counter()

    async def exchange(self) -> str:
        reader, writer = self.idle.pop() if self.idle else await asyncio.open_connection(self.server.host, self.server.port)
        try:
            writer.write(MESSAGE)
            head = await reader.readexactly(21)
            reply = bson.decode(await reader.readexactly(int.from_bytes(head[:4], "little") - len(head)))
        except BaseException:
            writer.close()
            raise
        self.idle.append((reader, writer))
        if reply["ok"]:
            return "completed"
        if "SystemOverloadedError" in reply.get("errorLabels", []):
            return "rejected"
        return "timed out" if reply["code"] == TIME_EXPIRED else "failed"

    async def query(self) -> None:
        self.outcomes["offered"] += 1
        try:
            outcome = await asyncio.wait_for(self.exchange(), TIMEOUT_SECONDS)
        except asyncio.TimeoutError:
            outcome = "timed out"
        except (OSError, EOFError):
            outcome = "failed"
        self.outcomes[outcome] += 1

    async def closed_loop(self) -> None:
        until = time.monotonic() + PEAK_SECONDS
        while time.monotonic() < until:
            await self.query()

    async def open_loop(self, rate: float) -> None:
        running = set()
        due = time.monotonic()
        while True:
            # A generator that lacks CPU skips queries, or it would fall ever further behind.
            now = time.monotonic()
            due = max(due, now - LAG_SECONDS_MAX)
            while due < now:
                running.add(task := asyncio.create_task(self.query()))
                task.add_done_callback(running.discard)
                due += 1 / rate
            await asyncio.sleep(0.005)

    async def rates(self, seconds: float) -> dict[str, float]:
        self.outcomes.clear()
        began = time.monotonic()
        await asyncio.sleep(seconds)
        return {name: self.outcomes[name] / (time.monotonic() - began) for name in COUNTS}


async def measure(server: harness.Server, seconds: float) -> str:
    pool, peak = Pool(server), 0.0
    for clients in PEAK_CLIENTS:
        loops = asyncio.gather(*(pool.closed_loop() for _ in range(clients)))
        peak = max(peak, (await pool.rates(PEAK_SECONDS))["completed"])
        await loops
    if not peak:
        raise RuntimeError(f"no query succeeded: {pool.outcomes}")
    load = asyncio.create_task(pool.open_loop(OVERLOAD_FACTOR * peak))
    onset, steady = await pool.rates(seconds), await pool.rates(seconds)
    load.cancel()
    cells = [f"{rate:.0f}" for rate in (peak, *steady.values())]
    return " | ".join(cells + [f"{phase['completed'] / peak:.2f}" for phase in (steady, onset)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for system in SYSTEMS:
        parser.add_argument(f"--{system}", type=Path, required=True, metavar="PROGRAM")
    parser.add_argument("--work-dir", type=Path, required=True)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    parser.add_argument("--seconds", type=float, default=12, help="duration of the onset and of the measurement (default: %(default)s)")
    arguments = parser.parse_args()
    arguments.work_dir.mkdir(parents=True, exist_ok=True)
    server_cpu, *client_cpus = sorted(os.sched_getaffinity(0))
    if not client_cpus:
        parser.error("the benchmark needs two CPUs")
    print("| System | Peak/s | Offered/s | Completed/s | Rejected/s | Timed out/s | Failed/s | Of the peak | During the onset |")
    print("|---|" + "--:|" * 8)
    for system in arguments.systems:
        start = harness.cstore if system == "cstore" else harness.mongod
        # The server inherits a CPU of its own, so that generating more load does not reduce its capacity.
        os.sched_setaffinity(0, [server_cpu])
        with tempfile.TemporaryDirectory(dir=arguments.work_dir) as work, start(getattr(arguments, system), Path(work, "data")) as server:
            os.sched_setaffinity(0, client_cpus)
            if system == "mongodb":
                harness.initiate(server)
            server.wait_until()
            with server.client() as client:
                client.bench.c.insert_many({"n": number % 100} for number in range(DOCUMENTS))
            print(f"| {system} | {asyncio.run(measure(server, arguments.seconds))} |", flush=True)


if __name__ == "__main__":
    main()
