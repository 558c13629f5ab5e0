"""What a family generates, and how a case runs the tools."""

import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from harness import Argument, Document
from servers import Server

TOOLS = ("mongodump", "mongorestore", "mongoimport", "mongoexport")
TOOL_SECONDS_MAX = 120


@dataclass
class Trial:
    """One run of a case: the tools of one maker, a server without databases, and an empty working directory."""

    # "MongoDB" or "cstore".
    maker: str
    server: Server
    directory: Path
    # The directory of each maker's tools.
    programs: dict[str, Path]
    # The command lines and their messages, which are shown with a difference.
    log: list[str] = field(default_factory=list)
    # Further results by name, with which the rules in intended.py compare the observations.
    references: Document = field(default_factory=dict)

    def run(self, tool: str, *arguments: Argument, feed: bytes = b"", maker: str | None = None) -> subprocess.CompletedProcess[bytes]:
        """Runs a tool in the working directory. `maker` overrides the trial's, for example to read one maker's dump with the other."""
        done = subprocess.run(
            [self.programs[maker or self.maker] / tool, *arguments],
            cwd=self.directory,
            env={"HOME": str(self.directory)},
            input=feed,
            capture_output=True,
            timeout=TOOL_SECONDS_MAX,
            start_new_session=True,
        )
        if done.returncode:
            self.server.wait_for_tools()
        self.log.append(f"$ {tool} {' '.join(map(str, arguments))}\n{done.stderr.decode(errors='replace')[-4000:]}")
        return done


@dataclass(frozen=True)
class Case:
    """`observe` returns what must be equal in all trials, by name. It must not draw random numbers, because it runs four times."""

    description: str
    observe: Callable[[Trial], Document]
    # What the generator put into the case, for the rules in intended.py.
    traits: frozenset[str] = frozenset()


Family = Callable[[Random], Case]


@dataclass(frozen=True)
class Difference:
    """`expected` is what MongoDB's tools did on MongoDB, and `actual` what `trial` did."""

    family: str
    case: Case
    trial: Trial
    expected: Document
    actual: Document

    def names(self) -> list[str]:
        """The observations that differ."""
        return sorted(it for it in self.expected.keys() | self.actual.keys() if self.expected.get(it) != self.actual.get(it))


@dataclass(frozen=True)
class Rule:
    """An intended difference. The page `manual`, below docs/, must contain `quote`."""

    reason: str
    manual: str
    quote: str
    matches: Callable[[Difference], bool]
