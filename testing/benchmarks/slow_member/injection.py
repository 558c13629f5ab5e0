"""Slow disks, CPUs and networks for unmodified programs, on Linux 5.19 or later.

Only processes started through `Machines` are affected. Its threads and namespaces last until the calling process exits.
"""

import ctypes
import fcntl
import os
import platform
import select
import signal
import socket
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Literal

from harness import Argument, Server

Resource = Literal["syncs", "reads", "links", "cpu"]
HOSTS = [f"10.0.{member}.2" for member in range(3)]

# The syncs are fsync and fdatasync; the reads are pread64, preadv and preadv2.
SECCOMP, DISK_CALLS = {
    "x86_64": (317, {"syncs": [74, 75], "reads": [17, 295, 327]}),
    "aarch64": (277, {"syncs": [82, 83], "reads": [67, 69, 286]}),
}[platform.machine()]
BPF_LOAD_WORD, BPF_JUMP_IF_EQUAL, BPF_RETURN = 0x20, 0x15, 0x06
SET_MODE_FILTER, NEW_LISTENER, WAIT_KILLABLE_RECV = 1, 8, 32
RET_ALLOW, RET_USER_NOTIF = 0x7FFF0000, 0x7FC00000
NOTIF_RECV, NOTIF_SEND, NOTIF_BYTES, NOTIF_CONTINUE = 0xC0502100, 0xC0182101, 80, 1
# The id of the call, its thread and its first argument.
NOTIF_FIELDS = "QI20xQ"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


class Machines:
    """Three network namespaces around a fourth, which routes between them and which the calling thread enters.

    Only `resource` is intercepted, but on all members and from their start, so that the healthy latency includes that cost.
    """

    def __init__(self, resource: Resource) -> None:
        self.healed = threading.Event()
        # Counts the delayed calls, dropped or delayed packets, and pauses.
        self.events = 0
        self.disk_delay_seconds: dict[int, float] = {}
        self.link_delay_seconds = 0.0
        # Takes the two members at the ends of a link, and the size of a packet.
        self.drops: Callable[[tuple[int, int], int], bool] = lambda _ends, _size: False
        self._resource = resource
        router = _enter_new_namespace()
        for setting, value in {"ip_forward": "1", "conf/all/rp_filter": "0", "conf/default/rp_filter": "0"}.items():
            Path("/proc/sys/net/ipv4", setting).write_text(value)
        self._namespaces = [_connect_member(member, router) for member in range(len(HOSTS))]
        if resource == "links":
            threading.Thread(target=self._relay_packets, args=[_intercept_packets()], daemon=True).start()

    def start(self, member: int, arguments: Sequence[Argument], log: Path, port: int) -> Server:
        def spawn() -> Server:
            _checked(LIBC.setns(self._namespaces[member], CLONE_NEWNET), "setns")
            if calls := DISK_CALLS.get(self._resource):
                threading.Thread(target=self._relay_calls, args=[member, _intercept_calls(calls)], daemon=True).start()
            return Server(arguments, log, port, HOSTS[member])

        # A child inherits the namespace and the filter of its parent thread, and a filter cannot be removed.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(spawn).result()

    def throttle(self, server: Server) -> None:
        """Lets the server run for 2 ms of every 100, until `healed` is set."""
        while not self.healed.wait(0.002):
            server.send(signal.SIGSTOP)
            self.events += 1
            time.sleep(0.098)
            server.send(signal.SIGCONT)

    def _relay_calls(self, member: int, listener: int) -> None:
        def resume(call: int, delay_seconds: float) -> None:
            self.healed.wait(delay_seconds)
            with suppress(FileNotFoundError):  # The caller was killed.
                fcntl.ioctl(listener, NOTIF_SEND, struct.pack("QqiI", call, 0, 0, NOTIF_CONTINUE))

        while True:
            with suppress(FileNotFoundError, InterruptedError):  # A signal interrupted the call.
                call, thread, descriptor = struct.unpack_from(NOTIF_FIELDS, fcntl.ioctl(listener, NOTIF_RECV, bytes(NOTIF_BYTES)))
                if member in self.disk_delay_seconds and not self.healed.is_set() and _is_on_disk(thread, descriptor):
                    self.events += 1
                    threading.Thread(target=resume, args=[call, self.disk_delay_seconds[member]], daemon=True).start()
                else:
                    resume(call, 0)

    def _relay_packets(self, tunnel: int) -> None:
        # The senders' TCP windows bound this queue.
        delayed: deque[tuple[float, bytes]] = deque()
        while True:
            while delayed and delayed[0][0] <= time.monotonic():
                os.write(tunnel, delayed.popleft()[1])
            if not select.select([tunnel], [], [], max(0, delayed[0][0] - time.monotonic()) if delayed else None)[0]:
                continue
            packet = os.read(tunnel, 65_536)
            if packet[0] >> 4 != 4:  # The kernel looks for IPv6 routers on a new device.
                continue
            source, destination = (HOSTS.index(socket.inet_ntoa(packet[offset : offset + 4])) for offset in (12, 16))
            is_dropped = self.drops((source, destination), len(packet))
            if self.healed.is_set() or not (is_dropped or self.link_delay_seconds):
                os.write(tunnel, packet)
                continue
            self.events += 1
            if not is_dropped:
                delayed.append((time.monotonic() + self.link_delay_seconds, packet))


def _checked(result: int, call: str) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), f"{call}: {os.strerror(ctypes.get_errno())}")
    return result


def _is_on_disk(thread: int, descriptor: int) -> bool:
    """A slow disk does not delay a read of the kernel's statistics."""
    return not os.readlink(f"/proc/{thread}/fd/{descriptor}").startswith(("/proc/", "/sys/"))


def _ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def _enter_new_namespace() -> int:
    _checked(LIBC.unshare(CLONE_NEWNET), "unshare")
    _ip("link set lo up")
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def _connect_member(member: int, router: int) -> int:
    namespace = _enter_new_namespace()
    device, gateway = f"member{member}", f"10.0.{member}.1"
    _ip(
        f"link add eth0 type veth peer name {device} netns /proc/{os.getpid()}/fd/{router}",
        f"address add {HOSTS[member]}/24 dev eth0",
        "link set eth0 up",
        f"route add 10.0.0.0/22 via {gateway}",
    )
    _checked(LIBC.setns(router, CLONE_NEWNET), "setns")
    _ip(f"address add {gateway}/24 dev {device}", f"link set {device} up")
    return namespace


def _intercept_packets() -> int:
    """Routes the packets between members, but not the client's, through a TUN device. Not every kernel has netem."""
    tunnel = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tunnel, TUNSETIFF, struct.pack("16sH22x", b"peers", IFF_TUN | IFF_NO_PI))
    rules = [f"rule add iif member{member} table 1" for member in range(len(HOSTS))]
    _ip("link set peers up", *(f"route add {host} dev peers table 1" for host in HOSTS), *rules)
    return tunnel


def _intercept_calls(calls: list[int]) -> int:
    """Makes these system calls wait for a reply on the returned descriptor. A preloaded library would miss etcd's raw calls."""
    program = [
        (BPF_LOAD_WORD, 0, 0, 0),
        *((BPF_JUMP_IF_EQUAL, len(calls) - position, 0, call) for position, call in enumerate(calls)),
        (BPF_RETURN, 0, 0, RET_ALLOW),
        (BPF_RETURN, 0, 0, RET_USER_NOTIF),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in program))
    header = struct.pack("HP", len(program), ctypes.addressof(code))
    # As on a real disk, only a fatal signal interrupts the wait.
    return _checked(LIBC.syscall(SECCOMP, SET_MODE_FILTER, NEW_LISTENER | WAIT_KILLABLE_RECV, header), "seccomp")
