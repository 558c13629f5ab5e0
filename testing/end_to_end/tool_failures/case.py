"""One generated use of a tool: its inputs, its command line and the results that it may have."""

import os
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random

import formats
import model
from deployment import Cluster, Site
from harness import WAIT_SECONDS_MAX
from model import Name, State, Violation


@dataclass
class Result:
    code: int
    stdout: bytes
    text: str

    def names_as_skipped(self, name: Name) -> bool:
        """A login that cannot see a collection can only report that."""
        if "cannot list all databases" in self.text:
            return True
        return name[0] == "config" and (".".join(name) in self.text or "the database config is not" in self.text)

    def without_skipped(self, selected: State, found: State) -> State:
        return {name: content for name, content in selected.items() if name in found or not self.names_as_skipped(name)}


class Case(ABC):
    # Consecutive scenarios take these in turn.
    variants: Sequence[str]
    # The roles with which the manual says that the tool works.
    roles: Sequence[str] = ("root",)
    survives_failover = True
    # Whether a run spends seconds making sure that a killed one has gone.
    waits_for_predecessor = False

    def __init__(self, site: Site, cluster: Cluster, random: Random, variant: str) -> None:
        self.site, self.cluster, self.random, self.variant = site, cluster, random, variant
        self.databases = random.sample(model.DATABASES, 2)
        self.command: list[str] = []
        # The initial files on the tool's disk, and the one among them that is piped to the tool.
        self.files: formats.Files = {}
        self.piped = ""
        # Set by the faults after which a tool promises less.
        self.has_full_tool_disk = False
        self.has_full_server_disk = False
        self.has_rival = False
        self.last_result = Result(0, b"", "")
        self.generate()

    @abstractmethod
    def generate(self) -> None: ...

    @abstractmethod
    def verify(self, result: Result) -> None: ...

    def reset(self) -> None:
        self.site.disk.clear()
        (self.site.disk.path / "tmp").mkdir()
        formats.write_files(self.site.disk.path, self.files)

    def cut_input(self) -> str:
        """Returns a description; an empty one if the format cannot show a cut."""
        name = self.random.choice([name for name, data in self.files.items() if data])
        data = formats.cut(name, self.files[name], self.random)
        formats.write_files(self.site.disk.path, {name: data})
        return f"{name} cut to {len(data)} of {len(self.files[name])} bytes"

    def was_complete(self, result: Result) -> bool:
        """Whether a repeated run fails only because the interrupted one had finished its work."""
        return False

    def advised_flags(self, result: Result) -> list[str]:
        """The flags that the error asks for, if the fault justifies that the same command cannot succeed."""
        return []

    def tool(self, name: str) -> list[str]:
        """Either spelling of a tool that MongoDB has too."""
        return [*self.random.choice([["cstore", name], [f"mongo{name}"]]), "--uri", self.cluster.uri]

    def prefix(self) -> list[str]:
        """A command that starts the tool."""
        return []


class Run:
    """A running tool. Its working and temporary directories are on the tool's disk."""

    def __init__(self, case: Case, tracer: Sequence[str] = (), temporary: str = "tmp", flags: Sequence[str] = ()) -> None:
        self._case, home = case, case.site.disk.path
        self._feed = (home / case.piped).read_bytes() if case.piped else b""
        self._process = subprocess.Popen(
            [*case.prefix(), *tracer, os.path.abspath(case.command[0]), *case.command[1:], *flags],
            cwd=home,
            env={"PATH": os.environ["PATH"], "HOME": str(home), "TMPDIR": str(home / temporary)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )

    def send(self, number: int) -> None:
        if self._process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, number)

    def finish(self) -> Result:
        try:
            stdout, stderr = self._process.communicate(self._feed, WAIT_SECONDS_MAX)
        except subprocess.TimeoutExpired as error:
            raise Violation(f"the tool does not exit: {error.stderr!r}") from None
        finally:
            self.send(signal.SIGKILL)
        messages = stderr if self._case.variant == "stdout" else stdout + stderr
        self._case.last_result = Result(self._process.returncode, stdout, messages.decode(errors="replace"))
        return self._case.last_result
