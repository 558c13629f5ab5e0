"""Runs commands and waits for conditions."""

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import harness

TIMEOUT_SECONDS = 300
# In the sandbox's own /run.
STATE = Path("/run/cluster")
LOGS = Path(os.environ["KUBERNETES_FILES"], "logs")


class CommandError(Exception):
    def __init__(self, message: str, output: str) -> None:
        super().__init__(message)
        self.output = output


def wait_for(what: str, condition: Callable[[], object], poll_seconds: float = 1) -> None:
    harness.wait_for(what, condition, TIMEOUT_SECONDS, poll_seconds)


def run(*command: str | Path) -> str:
    # `timeout` also ends the command's children.
    result = subprocess.run(["timeout", str(TIMEOUT_SECONDS), *command], input="", capture_output=True, text=True, check=False)
    if result.returncode != 0:
        output = result.stdout + result.stderr
        raise CommandError(f"exit code {result.returncode}: {' '.join(map(str, command))}\n{output[-3000:]}", output)
    return result.stdout


def start(name: str, *command: str | Path) -> None:
    """Starts a server, which ends with the sandbox."""
    LOGS.mkdir(exist_ok=True)
    harness.Server(command, LOGS / f"{name}.log")


def fails(action: Callable[[], object], error: type[Exception] = CommandError) -> bool:
    try:
        action()
    except error:
        return True
    return False


@contextlib.contextmanager
def rejected(reason: str) -> Iterator[None]:
    try:
        yield
    except CommandError as error:
        assert reason in error.output, f"expected {reason!r}: {error}"
    else:
        raise AssertionError(f"not rejected: {reason}")
