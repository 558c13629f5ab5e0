#!/usr/bin/env python3
"""What logins and encryption cost a member: inserts and point reads on an open member, on one with --auth, and on one with
--auth and TLS, in turns.

    cargo build --release -p cstore
    python3 testing/benchmarks/security.py [--rounds N] [--seconds S]      # --help

Processor time is the member's alone, as `cstore bench` tells it. Ratios are taken within each round, and their median is told.
The cost of a login is that of 200 connections that read one document each, beside the same without a login. Needs openssl and
`pymongo`.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import harness

PASSWORD = "correct horse battery staple"
LOGINS = 200


def make_certificates(place):
    """An authority, and a certificate for this machine with its key."""

    def openssl(*arguments):
        subprocess.run(["openssl", *arguments], cwd=place, check=True, capture_output=True)

    (place / "names").write_text("subjectAltName=DNS:localhost,IP:127.0.0.1\n")
    authority = ["-x509", "-days", "2", "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.pem"]
    openssl("req", "-newkey", "rsa:2048", "-nodes", *authority)
    openssl("req", "-newkey", "rsa:2048", "-nodes", "-subj", "/O=members/CN=localhost", "-keyout", "own.key", "-out", "own.csr")
    signing = ["-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-days", "2", "-extfile", "names"]
    openssl("x509", "-req", "-in", "own.csr", *signing, "-out", "own.crt")
    (place / "own.pem").write_text((place / "own.crt").read_text() + (place / "own.key").read_text())
    (place / "own.pem").chmod(0o600)


class Member:
    def __init__(self, program, place, name, port, flags, options=""):
        self.program, self.name, self.place = program, name, place
        self.has_users = "--auth" in flags
        user = "root@" if self.has_users else ""
        self.uri = f"mongodb://{user}localhost:{port}/?{options}"
        self.process = harness.cstore(program, place / name, "--advertise", f"localhost:{port}", *flags, port=port)
        if self.has_users:
            secret = place / "password"
            secret.write_text(PASSWORD)
            make = ["user", "add", "root", "--role", "root", "--new-password-file", secret]
            self.run(*make, uri=self.uri.replace("root@", ""))
        else:
            self.run("status")

    def run(self, *arguments, uri=None):
        """Once the member answers."""
        environment = {**os.environ, "CSTORE_PASSWORD": PASSWORD}
        deadline = time.monotonic() + 30
        while True:
            command = [self.program, *arguments, "--uri", uri or self.uri]
            done = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
            if done.returncode == 0:
                return done.stdout
            assert time.monotonic() < deadline, f"{self.name}: {done.stderr}"

    def measure(self, workload, *arguments):
        return json.loads(self.run("bench", "--workload", workload, "--json", "--warmup", "0", *arguments))

    def cost(self, workload, seconds):
        """Microseconds of processor time for each operation."""
        result = self.measure(workload, "--concurrency", "16", "--duration", str(seconds))
        return result["storage"]["processor_us_per_operation"]

    def connecting(self):
        """The same for each connection that reads one document."""
        result = self.measure("read", "--concurrency", str(LOGINS), "--operations", str(LOGINS), "--documents", "1")
        return result["storage"]["processor_us_per_operation"]


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    target = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
    parser.add_argument("--cstore", type=Path, default=target / "release/cstore", help="the program")
    parser.add_argument("--base-port", type=int, default=20417)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=2.0, help="length of a measurement")
    args = parser.parse_args()

    place = Path(tempfile.mkdtemp(prefix="security-", dir=target))
    make_certificates(place)
    own, authority = str(place / "own.pem"), str(place / "ca.pem")
    tls = ["--tls-mode", "require", "--tls-certificate-key-file", own, "--tls-ca-file", authority]
    members = []
    try:
        for number, (name, flags, options) in enumerate(
            [("open", [], ""), ("auth", ["--auth"], ""), ("auth, TLS", ["--auth", *tls], f"tls=true&tlsCAFile={authority}")]
        ):
            members.append(Member(args.cstore.resolve(), place, name, args.base_port + 3 * number, flags, options))
        for workload in ("insert", "read"):
            rounds = [[member.cost(workload, args.seconds) for member in members] for _ in range(args.rounds)]
            report(workload, members, rounds)
        report("connection", members, [[member.connecting() for member in members] for _ in range(args.rounds)])
    finally:
        for member in members:
            member.process.stop()
        shutil.rmtree(place)


def report(what, members, rounds):
    for index, member in enumerate(members):
        ratios = sorted(costs[index] / costs[0] for costs in rounds)
        each = statistics.median(costs[index] for costs in rounds)
        print(
            f"{what:<10} {member.name:<10} {each:7.1f} µs of processor time, {statistics.median(ratios):.2f} times the open one "
            f"({ratios[0]:.2f} to {ratios[-1]:.2f})"
        )


if __name__ == "__main__":
    main()
