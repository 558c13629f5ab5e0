#!/usr/bin/env python3
"""Prints the names, versions, licences and copyright notices of all libraries that are part of the program.

Whoever passes the binary on has to pass these on with it. Usage: deploy/licences.py [TARGET_TRIPLE] > FILE
"""

import json
import pathlib
import subprocess
import sys

TARGET = sys.argv[1] if len(sys.argv) > 1 else "host-tuple"
# How libraries name the files with their terms and their authors.
NOTICES = ("license", "licence", "copying", "copyright", "notice", "unlicense")


def metadata():
    command = ["cargo", "metadata", "--format-version=1", "--locked", "--filter-platform", TARGET]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def linked(resolve, root):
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


def notices(package):
    directory = pathlib.Path(package["manifest_path"]).parent
    files = (path for path in sorted(directory.iterdir()) if path.is_file() and path.name.lower().startswith(NOTICES))
    return [path.read_text(errors="replace").strip() for path in files]


def main():
    found = metadata()
    packages = {package["id"]: package for package in found["packages"]}
    root = next(id for id, package in packages.items() if package["name"] == "cstore" and package["source"] is None)
    others = [packages[id] for id in linked(found["resolve"], root) if packages[id]["source"] is not None]
    others.sort(key=lambda package: (package["name"], package["version"]))

    print("Libraries in this program, and their licences. The notices follow, each once.\n")
    users = {}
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
