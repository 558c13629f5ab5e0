"""The faults. Each runs a case several times, and takes its points of failure from an undisturbed first run."""

import re
import signal
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random
from threading import Lock, Timer

from case import Case, Result, Run
from deployment import Disk
from harness import Server
from in_place import Contested, HalfDisk
from model import require
from proxy import forward_all

# The name of a command's request, of its reply or of a system call, and its occurrence from 1.
Step = tuple[str, int]
_FILE_CALLS = "/^(write|pwrite64|f(data)?sync|rename(at2?)?|unlink(at)?|mkdir(at)?|ftruncate|fallocate|copy_file_range)$"
_READS = ("list", "find", "count", "aggregate", "collStats", "dbStats", "buildInfo", "connectionStatus", "killCursors")
# A server without any space may hold a write until there is some.
_FULL_SECONDS = 2
# For the same reason, but long enough that a tool which gets errors gives up first.
_SCARCE_SECONDS = 8


class Faults:
    def __init__(self, case: Case, points: int, repeats: bool) -> None:
        self.case, self._points, self._repeats = case, points, repeats
        self.point, self.injected = "without a fault", 0

    def none(self) -> None:
        self._rehearse()

    def cut_input(self) -> None:
        for _ in range(self._points):
            self.case.reset()
            if point := self.case.cut_input():
                self.point = point
                self._verify(Run(self.case).finish())
                self.injected += 1

    def no_tmp(self) -> None:
        for temporary in "absent", "/dev/null":
            self._begin(f"TMPDIR={temporary}")
            self._verify(Run(self.case, temporary=temporary).finish())
            self.injected += 1

    def kill(self) -> None:
        for step in self._choose(self._rehearse()):
            self._begin(step)
            self._verify_and_repeat(self._run_until(step, lambda run, _: run.send(signal.SIGKILL), disconnects=True))

    def disconnect(self) -> None:
        self._outage(lambda _run, _member: None)

    def failover(self) -> None:
        """Kills the member that the tool is using."""
        self._outage(lambda _, member: member.kill())

    def overlap(self) -> None:
        """The same command starts again, as an overdue scheduled job does, and is killed while the first one is paused."""
        steps = self._rehearse()
        self.case.has_rival = True

        def interfere(first: Run, _: Server) -> None:
            first.send(signal.SIGSTOP)
            try:
                self._run_until(self.case.random.choice(steps), lambda run, _: run.send(signal.SIGKILL), disconnects=True)
            finally:
                first.send(signal.SIGCONT)

        for step in self._choose(steps):
            self._begin(step)
            self._verify_and_repeat(self._run_until(step, interfere))

    def server_disk(self) -> None:
        """The disk fills completely while the tool runs."""
        for step in self._choose(self._rehearse()):
            self._begin(step)
            with self._shortage(_FULL_SECONDS) as relief:

                def fill(_run: Run, _member: Server) -> None:
                    self.case.cluster.fill()
                    relief.start()

                result = self._run_until(step, fill)
            self._verify_and_repeat(result)

    def small_disk(self) -> None:
        self._leave_little_room(lambda: self.case.cluster.disks)

    def small_follower_disks(self) -> None:
        self._leave_little_room(self.case.cluster.follower_disks)

    def room_for_one_copy(self) -> None:
        case = self.case
        assert isinstance(case, HalfDisk)
        for disk in case.cluster.disks:
            disk.leave_free(case.disk_bytes - disk.used())
        self._begin(f"a disk of {case.disk_bytes} bytes")
        self.injected += 1
        self._verify(Run(case).finish(), must_succeed=case.fits)

    def interference(self) -> None:
        case = self.case
        assert isinstance(case, Contested)

        def interfere(first: Run, _: Server) -> None:
            first.send(signal.SIGSTOP)
            case.cluster.proxy.observer = forward_all
            try:
                case.interfere()
            finally:
                first.send(signal.SIGCONT)

        self._begin(case.step)
        self._verify(self._run_until(case.step, interfere))

    def tool_disk(self) -> None:
        disk = self.case.site.disk
        self._rehearse()
        size = disk.used()
        self.case.has_full_tool_disk = True
        for number in range(self._points + 1):
            # A tool may need room for two copies.
            free = int(2 * size * max(0, number - self.case.random.random()) / self._points)
            self._begin(f"{free} bytes free")
            disk.leave_free(free)
            try:
                result = Run(self.case).finish()
            finally:
                disk.leave_free()
            self.injected += 1
            self._verify_and_repeat(result)

    def kill_at_call(self) -> None:
        self._inject("signal=KILL")

    def failed_call(self) -> None:
        self._inject("error=ENOSPC")

    def roles(self) -> None:
        case = self.case
        client = case.cluster.client()

        def built_in(database: str) -> list[str]:
            return sorted(row["role"] for row in client[database].command("rolesInfo", showBuiltinRoles=True)["roles"])

        of_databases = built_in("test")
        for role in built_in("admin"):
            databases = case.databases[: case.random.choice([1, 2])] if role in of_databases else ["admin"]
            client.admin.command("updateUser", "tool", roles=[{"role": role, "db": database} for database in databases])
            self._begin(f"the role {role} on {databases}")
            result = Run(case).finish()
            self.injected += 1
            self._verify(result, must_succeed=role in case.roles)

    def kill_with_least_role(self) -> None:
        role = self.case.roles[-1]
        grant = {"role": role, "db": self.case.databases[0] if role == "readWrite" else "admin"}
        self.case.cluster.client().admin.command("updateUser", "tool", roles=[grant])
        self.kill()

    def _leave_little_room(self, disks: Callable[[], list[Disk]]) -> None:
        """The tool starts just above the reserve, and at levels from no free space to about enough."""
        case, random = self.case, self.case.random
        size = sum(map(len, case.files.values()))
        shares = [(number + random.random()) / self._points for number in range(self._points)]
        for reserves, inputs in [(1, random.uniform(0, 0.5)), *((share, 3 * share) for share in shares)]:
            self._begin(f"room for {reserves:.2f} reserves and {inputs:.2f} inputs")
            with self._shortage(_SCARCE_SECONDS) as relief:
                for disk in disks():
                    # The reserve of a small disk is a quarter of its size.
                    disk.leave_free(int(reserves * disk.used() / 3 + inputs * size))
                relief.start()
                result = Run(case, flags=["--wait=1"]).finish()
            self.injected += result.code != 0
            self._verify_and_repeat(result)

    @contextmanager
    def _shortage(self, seconds: float) -> Iterator[Timer]:
        """The servers get their space back after the block, or `seconds` after it has started the timer."""
        cluster = self.case.cluster
        self.case.has_full_server_disk = True
        relief = Timer(seconds, cluster.grow_disks)
        try:
            yield relief
            require(all(member.process.poll() is None for member in cluster.members), "a full disk has stopped the server")
        finally:
            relief.cancel()
            cluster.heal()

    def _outage(self, action: Callable[[Run, Server], None]) -> None:
        for step in self._choose(self._rehearse()):
            self._begin(step)
            try:
                result = self._run_until(step, action, disconnects=True)
            finally:
                self.case.cluster.heal()
            self._verify_and_repeat(result, must_succeed=self.case.survives_failover)

    def _inject(self, fault: str) -> None:
        trace = Path("trace").absolute()
        tracer = ["strace", "-f", "-y", "-o", str(trace), "-e", f"trace={_FILE_CALLS}"]
        self.case.reset()
        undisturbed = Run(self.case, tracer).finish()
        self._verify(undisturbed, must_succeed=True)
        # strace counts each call in each thread.
        counts: Counter[tuple[str, str]] = Counter()
        steps = set()
        for thread, call, argument in re.findall(r"^(\d+) +(\w+)\(([^,\n]*)", trace.read_text(), re.MULTILINE):
            counts[thread, call] += 1
            if call != "write" or "</" in argument:
                steps.add((call, counts[thread, call]))
        # Renames publish a tool's work, so more of them are tried.
        renames = [step for step in steps if step[0].startswith("rename")]
        for call, number in sorted({*self._choose(list(steps)), *self._choose(renames)}):
            self._begin((call, number))
            result = Run(self.case, [*tracer, "-e", f"inject={call}:{fault}:when={number}"]).finish()
            self.injected += result.code < 0 or "INJECTED" in trace.read_text()
            if call == "write" and result.code == 0:
                # The failed write may have been that of a warning, in another thread.
                result = replace(result, text=result.text + undisturbed.text)
            self._verify_and_repeat(result)

    def _begin(self, point: str | Step) -> None:
        self.point = point if isinstance(point, str) else f"{point[0]} #{point[1]}"
        self.case.reset()

    def _rehearse(self) -> list[Step]:
        names: list[str] = []

        def record(name: str, _: Server) -> bool:
            names.append(name)
            return True

        self.case.reset()
        self.case.cluster.proxy.observer = record
        result = Run(self.case).finish()
        self.case.cluster.proxy.observer = forward_all
        self._verify(result, must_succeed=True)
        return sorted((name, number + 1) for name, count in Counter(names).items() for number in range(count))

    def _choose(self, steps: list[Step]) -> list[Step]:
        """A rare kind of step is as likely as a frequent one, and a write more likely than a read."""
        counts = Counter(name for name, _ in steps)
        weights = {name: (0.2 if name.split()[-1].startswith(_READS) else 1) / count for name, count in counts.items()}
        # Each step has its own draw, so a step that only some runs have does not change the others.
        salt = self.case.random.random()
        return sorted(steps, key=lambda step: Random(f"{salt} {step}").expovariate(weights[step[0]]))[: self._points]

    def _run_until(self, step: Step, action: Callable[[Run, Server], None], disconnects: bool = False) -> Result:
        """Runs the tool, and holds all its commands at `step` until `action` returns."""
        started: Future[Run] = Future()
        errors: list[Exception] = []
        counts: Counter[str] = Counter()
        lock = Lock()

        def observe(name: str, member: Server) -> bool:
            with lock:
                counts[name] += 1
                if (name, counts[name]) != step:
                    return True
                self.injected += 1
                try:
                    action(started.result(), member)
                except Exception as error:
                    errors.append(error)
                return not disconnects

        self.case.cluster.proxy.observer = observe
        started.set_result(Run(self.case))
        result = started.result().finish()
        with lock:
            self.case.cluster.proxy.observer = forward_all
        if errors:
            raise errors[0]
        return result

    def _verify(self, result: Result, must_succeed: bool = False) -> None:
        require(result.code in (0, 1, -signal.SIGKILL) and "panicked" not in result.text, "a crash, or an unexpected exit code")
        self.case.verify(result)
        require(result.code == 0 or not must_succeed, "the tool should have succeeded")

    def _verify_and_repeat(self, result: Result, must_succeed: bool = False) -> None:
        self._verify(result, must_succeed)
        if result.code != 0 and self._repeats:
            self.point += ", and then repeated without a fault"
            result = Run(self.case).finish()
            if flags := self.case.advised_flags(result):
                self._verify(result)
                self.point += f", and with {' '.join(flags)}"
                result = Run(self.case, flags=flags).finish()
            self._verify(replace(result, code=0) if self.case.was_complete(result) else result, must_succeed=True)
