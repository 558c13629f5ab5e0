"""Writes the results table of docs/reference/applications.md. Rows of applications that did not run stay as they are."""

from pathlib import Path

from catalog import APPLICATIONS

PATH = Path(__file__).resolve().parents[3] / "docs/reference/applications.md"
_HEADER = "| Name | Application | Version | Exercised | Result |\n|---|---|---|---|---|\n"


def record(name: str, version: str, result: str) -> None:
    before, rest = PATH.read_text().split(_HEADER)
    table, after = f"\n{rest}".split("\n\n", 1)
    rows = {row.split("`")[1]: row for row in table.splitlines() if row}
    application = APPLICATIONS[name]
    rows[name] = f"| `{name}` | {application.title} | {version} | {application.exercised} | {result} |"
    PATH.write_text(before + _HEADER + "".join(f"{rows[it]}\n" for it in APPLICATIONS if it in rows) + "\n" + after)
