"""Faults of disks, files and clocks, applied to the test's own members."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from members import CSTORE, Member
from pymongo.errors import OperationFailure

_CRC32C_POLYNOMIAL = 0x82F63B78


@contextmanager
def fails(*codes: int, text: str = "") -> Iterator[None]:
    try:
        yield
    except Exception as error:
        details = getattr(error, "details", None) or {}
        code = error.code if isinstance(error, OperationFailure) else dict(details).get("code")
        assert (not codes or code in codes) and text in str(error), f"expected {codes} {text!r}: {error!r}"
    else:
        raise AssertionError(f"expected the error {codes} {text!r}")


@contextmanager
def memory_disk(directory: Path, mib: int) -> Iterator[None]:
    directory.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "none", directory], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


def leave_free(directory: Path, mib: int) -> None:
    """Resizes a memory disk."""
    space = os.statvfs(directory)
    size = (space.f_blocks - space.f_bfree) * space.f_frsize + (mib << 20)
    subprocess.run(["mount", "-o", f"remount,size={size}", directory.absolute()], check=True)


@contextmanager
def faulty_syncs(member: Member, fault: str) -> Iterator[None]:
    """Injects one of strace's faults into the member's syncs."""
    calls = "fsync,fdatasync"
    arguments = ["strace", "-f", "-o", os.devnull, "-e", f"trace={calls}", "-e", f"inject={calls}:{fault}", "-p", str(member.pid)]
    with subprocess.Popen(arguments, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr
            line = tracer.stderr.readline()
            assert "attached" in line, line
            yield
        finally:
            tracer.terminate()


def with_clock(offset: str) -> list[str]:
    """The command of a member whose wall clock is wrong. `faketime` itself would not pass signals on."""
    library = subprocess.check_output(["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"], text=True).strip()
    return ["env", f"LD_PRELOAD={library}", f"FAKETIME={offset}", "DONT_FAKE_MONOTONIC=1", str(CSTORE)]


def corrupt(directory: Path, content: bytes, mask: bytes = b"\x40") -> None:
    """Flips bits at the start of `content`, in the files that contain it."""
    altered = bytes(a ^ b for a, b in zip(content, mask.ljust(len(content), b"\0")))
    files = [path for path in directory.rglob("*") if path.is_file() and content in path.read_bytes()]
    assert files, f"{directory} does not contain the bytes to corrupt"
    for path in files:
        path.write_bytes(path.read_bytes().replace(content, altered))


def undetectable(bits: int) -> bytes:
    """A mask that flips `bits` of its first byte, and keeps every CRC-32C valid by changing the next four."""
    remainder = bits
    for _ in range(8):
        remainder = remainder >> 1 ^ (_CRC32C_POLYNOMIAL if remainder & 1 else 0)
    return bytes([bits]) + remainder.to_bytes(4, "little")
