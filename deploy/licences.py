#!/usr/bin/env python3
"""Prints the names, versions, licences and copyright notices of all libraries that are part of the program.

They must accompany every copy of the binary. Usage: deploy/licences.py [TARGET_TRIPLE] > FILE
"""

import json
import pathlib
import subprocess
import sys
from typing import Any

TARGET = sys.argv[1] if len(sys.argv) > 1 else "host-tuple"
# How libraries name the files with their terms and their authors.
NOTICES = ("license", "licence", "copying", "copyright", "notice", "unlicense")
# GPL texts that do not apply: of data that only a library's tests read, and Zstandard's alternative to its BSD licence.
NOT_APPLICABLE = ("test_data/*", "zstd/COPYING")


def metadata() -> Any:
    command = ["cargo", "metadata", "--format-version=1", "--locked", "--filter-platform", TARGET]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def linked(resolve: dict[str, Any], root: str) -> set[str]:
    """Ids of what `root` is linked with: neither what only its build runs, nor what only its tests use."""
    nodes = {node["id"]: node for node in resolve["nodes"]}
    found, waiting = set(), [root]
    while waiting:
        package = waiting.pop()
        if package in found:
            continue
        found.add(package)
        for dependency in nodes[package]["deps"]:
            if any(kind["kind"] is None for kind in dependency["dep_kinds"]):
                waiting.append(dependency["pkg"])
    return found


def notices(package: dict[str, Any]) -> list[str]:
    """The package's licence texts, including those of the code that it bundles, such as C libraries."""
    directory = pathlib.Path(package["manifest_path"]).parent
    texts = []
    for path in sorted(directory.rglob("*")):
        is_notice = path.name.lower().startswith(NOTICES) or path.parent == directory / "LICENSES"
        if is_notice and path.is_file() and path.suffix != ".rs" and not any(path.match(pattern) for pattern in NOT_APPLICABLE):
            texts.append(path.read_text(errors="replace").strip())
    return list(dict.fromkeys(texts))


def main() -> None:
    found = metadata()
    packages = {package["id"]: package for package in found["packages"]}
    root = next(id for id, package in packages.items() if package["name"] == "cstore" and package["source"] is None)
    # Our own crates have notices if they bundle data by others.
    others = [packages[id] for id in linked(found["resolve"], root) if packages[id]["source"] or notices(packages[id])]
    others.sort(key=lambda package: (package["name"], package["version"]))

    print("Libraries in this program, and their licences. The notices follow, each once.\n")
    print("Rust standard library: MIT OR Apache-2.0; by The Rust Project Developers")
    users: dict[str, list[str]] = {}
    for package in others:
        name = f"{package['name']} {package['version']}"
        texts = notices(package)
        authors = "" if texts else f"; by {', '.join(package['authors']) or 'its authors'}"
        print(f"{name}: {package['license'] or 'see below'}{authors}")
        for text in texts:
            users.setdefault(text, []).append(name)
    for text, names in users.items():
        print(f"\n{'=' * 80}\n{', '.join(names)}\n{'=' * 80}\n\n{text}")


if __name__ == "__main__":
    main()
