"""The shell blocks of docs/operations/kubernetes.md, by their heading and their position under it."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
BLOCKS = {
    (section.partition("\n")[0], position): str(block)
    for section in re.split(r"\n##+ ", (ROOT / "docs/operations/kubernetes.md").read_text())
    for position, block in enumerate(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))
}
unused_blocks = set(BLOCKS)


def code_block(heading: str, position: int) -> str:
    unused_blocks.discard((heading, position))
    return BLOCKS[heading, position]
