"""Runs the named scenarios, or all. Start it through run.sh, which isolates the network."""

import os
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import ExitStack, chdir
from pathlib import Path

import interruptions
import providers
from deployment import Deployment


def passes(scenario: Callable[[Deployment], None]) -> bool:
    started = time.monotonic()
    with tempfile.TemporaryDirectory() as directory, chdir(directory), ExitStack() as stack:
        os.environ.update(HOME=directory, TMPDIR=directory)
        try:
            scenario(Deployment(Path(directory), stack))
        except Exception:
            print(f"{scenario.__name__}: FAILED\n{traceback.format_exc()}")
            for log in Path(directory).glob("*.log"):
                print(f"{log.name}:\n{log.read_text()[-2000:]}")
            return False
    print(f"{scenario.__name__}: passed in {time.monotonic() - started:.0f} s")
    return True


if __name__ == "__main__":
    scenarios = {it.__name__: it for it in providers.SCENARIOS + interruptions.SCENARIOS}
    outcomes = [passes(scenarios[name]) for name in sys.argv[1:] or scenarios]
    sys.exit(not all(outcomes))
