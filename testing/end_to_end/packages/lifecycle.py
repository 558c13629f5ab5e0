"""Checks that an installed package starts temporary replica sets, and leaves no process or directory behind.

Usage: lifecycle.py PACKAGE_DIRECTORY COMMAND...

COMMAND runs user.py or user.mjs. Each starts replica sets at the same time, uses them and prints "ready". It stops them at each
line of its input, and exits at the end of its input.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path

BINARY = Path(sys.argv[1], "bin/cstore").resolve()
COMMAND = sys.argv[2:]
TIMEOUT_SECONDS = 120


def processes() -> dict[int, str]:
    """The command lines of the installed package's servers and supervisors."""
    table = subprocess.check_output(["ps", "-A", "-ww", "-o", "pid=", "-o", "args="], text=True, errors="replace")
    return {int(line.split()[0]): line for line in table.splitlines() if str(BINARY) in line}


class Lifecycle(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="with space ")
        self.addCleanup(directory.cleanup)
        self.temporary = Path(directory.name)
        # The manual's example exits without `stop`, so its members may still be stopping.
        self.wait_until(lambda: not self.remains())

    def launch(self, sets: int, members: int, *flags: str) -> "subprocess.Popen[str]":
        user = subprocess.Popen(
            [*COMMAND, str(sets), str(members), *flags],
            env={**os.environ, "TMPDIR": str(self.temporary)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self.addCleanup(user.__exit__, None, None, None)
        self.addCleanup(user.kill)
        return user

    def start(self, sets: int, members: int) -> "subprocess.Popen[str]":
        user = self.launch(sets, members)
        self.expect(user, "ready")
        self.assertEqual(len(list(self.temporary.iterdir())), sets)
        self.assertEqual(sum(" serve " in line for line in processes().values()), sets * members)
        return user

    def expect(self, user: "subprocess.Popen[str]", wanted: str) -> None:
        assert user.stdin and user.stdout
        line = user.stdout.readline()
        if line != f"{wanted}\n":
            user.stdin.close()
            self.fail(line + user.stdout.read())

    def stop(self, user: "subprocess.Popen[str]") -> None:
        print("stop", file=user.stdin, flush=True)
        self.expect(user, "stopped")
        self.assertEqual(self.remains(), [])

    def failure(self, members: int, *flags: str) -> str:
        user = self.launch(1, members, *flags)
        output, _ = user.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(user.returncode, 1, output)
        self.assertEqual(self.remains(), [])
        return output

    def remains(self) -> list[object]:
        return [*processes().values(), *self.temporary.glob("*")]

    def wait_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            self.assertLess(time.monotonic(), deadline, self.remains())
            time.sleep(0.02)

    def test_stop_cleans_up_and_can_be_repeated(self) -> None:
        user = self.start(1, 1)
        self.stop(user)
        self.stop(user)

    def test_several_processes_start_several_sets_at_once(self) -> None:
        users = [self.launch(2, members) for members in (3, 3, 1)]
        for user in users:
            self.expect(user, "ready")
        for user in users:
            user.communicate("stop\n", timeout=TIMEOUT_SECONDS)
            self.assertEqual(user.returncode, 0)
        self.assertEqual(self.remains(), [])

    def test_exit_without_stop(self) -> None:
        user = self.start(1, 1)
        user.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(user.returncode, 0)
        self.wait_until(lambda: not self.remains())

    def test_killed_process_group(self) -> None:
        os.killpg(self.start(1, 3).pid, signal.SIGKILL)
        self.wait_until(lambda: not self.remains())

    def test_killed_during_the_start(self) -> None:
        user = self.launch(1, 3)
        self.wait_until(lambda: any(self.temporary.iterdir()))
        user.kill()
        self.wait_until(lambda: not self.remains())

    def test_killed_dev_process(self) -> None:
        user = self.start(1, 3)
        (dev,) = (pid for pid, line in processes().items() if f"{BINARY} dev " in line)
        os.kill(dev, signal.SIGKILL)
        self.stop(user)

    def test_error_has_the_message_of_the_server(self) -> None:
        self.assertRegex(self.failure(3, "--no-such-flag"), r"(?s)StartError: .*unexpected argument '--no-such-flag'")

    def test_missing_temporary_directory(self) -> None:
        self.temporary /= "missing"
        self.assertRegex(self.failure(1), r"(?s)StartError: .*missing.*No such file or directory")

    def test_unsupported_number_of_members(self) -> None:
        self.assertIn("members must be 1 or 3, not 2", self.failure(2))


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
