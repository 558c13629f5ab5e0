"""Confines a Kubernetes cluster, so that it neither reaches nor changes the machine.

The command gets user, PID, network, mount, IPC, UTS and cgroup namespaces. It has no route out, a minimal environment, an empty
/run, and only a new cgroup below the caller's. The kernel's global settings are read-only; a kubelet accepts that in a user
namespace (KubeletInUserNamespace). When the command exits, the kernel ends its processes and drops its mounts.
"""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from processes import wait_for

CGROUPS = Path("/sys/fs/cgroup")
# Those that a kubelet would set.
KERNEL_SETTINGS = ("vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys",
                   "kernel/keys/root_maxbytes")
INHERITED = ("PATH", "PYTHONPATH", "KUBERNETES_FILES", "DRIVER_FILES", "CLASSPATH", "SIMULATOR")

# Each stage ends by running its arguments, which are the next stage.
JOIN_CGROUPS = 'for group in $CGROUPS; do echo $$ >"$group/cgroup.procs"; done; exec unshare --cgroup --mount "$@"'
MOUNT_CGROUPS = """
mounts=$(grep '^[^ ]* /sys/fs/cgroup/[^ ]* cgroup ' /proc/mounts)
umount --recursive /sys/fs/cgroup
mount -t tmpfs tmpfs /sys/fs/cgroup
echo "$mounts" | while read -r _ path _ options _; do mkdir "$path"; mount -t cgroup -o "$options" cgroup "$path"; done
exec unshare --user "$@"
"""
AWAIT_USERS = 'read -r _; exec unshare --net --ipc --uts --pid --mount-proc --kill-child "$@"'
# Without `exec`: the shell stays as process 1, and reaps orphans.
RUN = """
for path in /proc/sys/vm /proc/sys/kernel /proc/sys/fs; do mount --bind -o ro "$path" "$path"; done
mount -t tmpfs -o mode=755 tmpfs /run
mkdir "$HOME"
ip link set lo up
"$@" || exit
"""


def run_confined(*command: str) -> int:
    before = kernel_settings()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    stages = [word for script in (JOIN_CGROUPS, MOUNT_CGROUPS, AWAIT_USERS, RUN) for word in ("sh", "-ec", script, "sh")]
    with cgroups() as groups:
        environment = {name: os.environ[name] for name in INHERITED if name in os.environ}
        # GOGC trades memory for CPU time in the Kubernetes programs.
        environment.update(HOME="/run/home", GOGC="400", CGROUPS=" ".join(map(str, groups)))
        with subprocess.Popen([*stages, *command], stdin=subprocess.PIPE, env=environment) as process:
            try:
                child = Path(f"/proc/{process.pid}")
                wait_for("the user namespace", lambda: not (child / "uid_map").read_text() or process.poll() is not None)
                for name in ("uid_map", "gid_map"):
                    (child / name).write_text("0 0 65536")
                process.communicate(b"\n")
            finally:
                process.kill()
    assert kernel_settings() == before, "the kernel's settings have changed"
    return process.returncode


def assert_confined() -> None:
    assert all(os.statvfs(f"/proc/sys/{name}").f_flag & os.ST_RDONLY for name in KERNEL_SETTINGS)
    assert [line.split()[0] for line in subprocess.getoutput("ip -brief link show up").splitlines()] == ["lo"]
    assert os.getppid() == 1


def kernel_settings() -> list[str]:
    return [Path("/proc/sys", name).read_text() for name in KERNEL_SETTINGS]


@contextlib.contextmanager
def cgroups() -> Iterator[list[Path]]:
    """A new cgroup in each hierarchy. It is below this process's own, whose limits therefore still apply."""
    if not (CGROUPS / "memory").is_dir():
        sys.exit("this test needs cgroup v1; it does not set up the delegation that cgroup v2 requires")
    memberships = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    groups = [CGROUPS / name.removeprefix("name=") / own[1:] / f"cstore-{os.getpid()}" for _, name, own in memberships if name]
    with contextlib.ExitStack() as cleanup:
        for group in groups:
            group.mkdir()
            cleanup.callback(remove_cgroup, group)
            assign_cpus(group)
        yield groups


def assign_cpus(group: Path) -> None:
    for name in ("cpuset.cpus", "cpuset.mems"):
        if (group / name).exists():
            (group / name).write_text((group.parent / name).read_text())
    # By default, all the processes of a group together get the CPU time of one thread outside it.
    if (group / "cpu.shares").exists():
        (group / "cpu.shares").write_text("4096")


def remove_cgroup(group: Path) -> None:
    def is_removed() -> bool:
        with contextlib.suppress(OSError):
            for directory, _, _ in os.walk(group, topdown=False):
                os.rmdir(directory)
        return not group.exists()

    wait_for(f"the processes in {group} to exit", is_removed)
