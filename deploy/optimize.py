#!/usr/bin/env python3
"""Builds cstore with profile-guided and link-time optimization, for packages, and prints its path.

It builds an instrumented program, runs workloads on a three-member cluster, and builds the program again with their profile.
Needs Linux, `pymongo`, and the `llvm-profdata` of the compiler's LLVM: on the PATH, or from `rustup component add llvm-tools`.
"""

import argparse
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "optimized"
sys.path.insert(0, str(ROOT / "testing/benchmarks"))

from cpu_time import CASES  # noqa: E402
from writes import Cluster  # noqa: E402

PORTS = 12
# Unlike CASES, these use sessions, as drivers do.
BENCH_WORKLOADS = ["insert", "insertMany", "read", "update", "transaction", "bulkUpdate", "bulkUpsert", "bulkDelete"]


def rustc(query: str) -> str:
    return subprocess.check_output(["rustc", "--print", query], cwd=ROOT, text=True).strip()


def llvm_version(*command: str) -> list[str]:
    return re.findall(r"LLVM version:? (\d+)", subprocess.run(command, cwd=ROOT, text=True, capture_output=True, check=False).stdout)


def find_llvm_profdata() -> str:
    """Another major version cannot read the compiler's raw profiles."""
    wanted = llvm_version("rustc", "-vV")
    for path in (Path(rustc("target-libdir")).parent / "bin", None):
        if (program := shutil.which("llvm-profdata", path=path)) and llvm_version(program, "--version") == wanted:
            return program
    sys.exit(f"llvm-profdata {wanted[0]} is missing: run `rustup component add llvm-tools`")


def require_free_ports(first: int) -> None:
    """Otherwise the workloads could run on another cluster, and drop its collections."""
    for port in range(first, first + PORTS):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError as error:
            sys.exit(f"cannot use port {port}: {error.strerror}; choose another --base-port")


def build(flag: str) -> Path:
    # With a target, the flag does not apply to build scripts and macros.
    triple = rustc("host-tuple")
    command = f"cargo build --profile optimized --locked --package cstore --target {triple} --target-dir".split()
    environment = {**os.environ, "CARGO_ENCODED_RUSTFLAGS": flag}
    subprocess.run([*command, TARGET], cwd=ROOT, env=environment, check=True)
    return TARGET / triple / "optimized/cstore"


def train(program: Path, port: int, directory: Path) -> list[Path]:
    """Returns the profiles of the members."""
    require_free_ports(port)
    os.environ["LLVM_PROFILE_FILE"] = str(directory / "%p.profraw")
    with ExitStack() as stack:
        cluster = Cluster(stack, program, port, directory, is_distant=False)
        for number, case in enumerate(CASES):
            cluster.measure(case, f"case{number}")
        cluster.signal(signal.SIGCONT)
        uri = "mongodb://" + ",".join(f"127.0.0.1:{it}" for it in cluster.ports)
        for workload in BENCH_WORKLOADS:
            command = f"bench --uri {uri} --workload {workload} --duration 4".split()
            subprocess.run([program, *command], stdout=sys.stderr, check=True)
        # A process writes its profile only when it exits normally.
        for member in cluster.members:
            if code := member.stop():
                sys.exit(f"a member exited with code {code}")
        return [directory / f"{member.pid}.profraw" for member in cluster.members]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--base-port", type=int, default=27600, help=f"the first of {PORTS} ports")
    args = parser.parse_args()
    merge = find_llvm_profdata()
    require_free_ports(args.base_port)
    # Unwinding stops the members.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))
    instrumented = build("-Cprofile-generate")
    with tempfile.TemporaryDirectory(dir=TARGET) as directory:
        profiles = train(instrumented, args.base_port, Path(directory))
        merged = TARGET / "merged.profdata"
        # Without --sparse, a function that no workload has called would be optimized for size.
        subprocess.run([merge, "merge", "--sparse", "--output", merged, *profiles], check=True)
    print(build(f"-Cprofile-use={merged}"))


if __name__ == "__main__":
    main()
