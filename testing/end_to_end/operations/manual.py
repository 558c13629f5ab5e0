"""Reads commands and table rows from the manual, and records which scenario covers each row."""

import re
import textwrap
from collections.abc import Callable
from pathlib import Path

from members import Cluster

_DOCS = Path(__file__).resolve().parents[3] / "docs"

Scenario = Callable[[Cluster], None]
SCENARIOS: dict[str, tuple[Scenario, tuple[str, ...]]] = {}


def covers(*claimed: str) -> Callable[[Scenario], None]:
    """Registers a scenario, with the first cells of the table rows that it covers."""

    def register(scenario: Scenario) -> None:
        SCENARIOS[scenario.__name__] = (scenario, claimed)

    return register


def _section(page: str, heading: str) -> str:
    sections = re.split(r"^#+ ", (_DOCS / f"{page}.md").read_text(), flags=re.MULTILINE)
    found = "".join(section for section in sections if section.startswith(heading))
    assert found, f"{page}.md has no section {heading!r}"
    return found


def rows(page: str, heading: str = "") -> set[str]:
    """The first cell of each table row, without markup."""
    cells = re.findall(r"^\| (.*?) \|.*\n(?!\|-)", _section(page, heading), re.MULTILINE)
    return {re.sub(r"\]\(.*?\)|[`\[]", "", cell) for cell in cells}


def blocks(page: str, heading: str, directory: Path = Path("DIR")) -> list[str]:
    """The section's code blocks, with `directory` in place of DIR."""
    found = re.findall(r"^ *```\w+\n(.*?)^ *```$", _section(page, heading), re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block).replace("DIR", str(directory)) for block in found]


def inline(page: str, part: str, directory: Path = Path("DIR")) -> str:
    """The page's only inline `cstore` command that contains `part`."""
    [command] = {it for it in re.findall(r"`(cstore [^`]*)`", _section(page, "")) if part in it}
    return str(command).replace("DIR", str(directory))
