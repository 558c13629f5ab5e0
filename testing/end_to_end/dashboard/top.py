"""`cstore top` in a terminal of its own while the leader is killed: it shows the next one, ends with `q`, and leaves the terminal
as it was. python3 top.py CSTORE URI LEADER; says "watching" once it shows that member LEADER leads."""

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
import time

PATIENCE = 60
LEAVES_ITS_SCREEN = b"\x1b[?1049l"


def read_until(terminal, pattern):
    """What is written up to a match of the pattern."""
    written = b""
    deadline = time.monotonic() + PATIENCE
    while not re.search(pattern, written):
        if time.monotonic() > deadline:
            sys.exit(f"cstore top never showed {pattern!r}; its last words: {written[-2000:]!r}")
        if select.select([terminal], [], [], 1)[0]:
            written += os.read(terminal, 1 << 16)
    return written


def main():
    cstore, uri, leader = sys.argv[1:]
    terminal, inside = pty.openpty()
    fcntl.ioctl(inside, termios.TIOCSWINSZ, struct.pack("HHHH", 30, 60, 0, 0))
    before = termios.tcgetattr(inside)
    top = subprocess.Popen([cstore, "top", "--uri", uri], stdin=inside, stdout=inside, stderr=inside)
    read_until(terminal, rb"leader %s, term" % leader.encode())
    print("watching", flush=True)
    read_until(terminal, rb"leader (?!%s,)\d+, term.*unreachable: member %s" % (leader.encode(), leader.encode()))
    os.write(terminal, b"q")
    read_until(terminal, re.escape(LEAVES_ITS_SCREEN))
    assert top.wait(PATIENCE) == 0, f"cstore top ended with {top.returncode}"
    assert termios.tcgetattr(inside) == before, "the terminal is not as it was"


main()
