"""The choices that a seed makes for one scenario."""

from dataclasses import dataclass, replace
from enum import StrEnum, auto
from random import Random

KIB = 1 << 10
MIB = 1 << 20


class Resource(StrEnum):
    FOLLOWER_DISK = auto()
    DISK = auto()
    DESCRIPTORS = auto()


class Fault(StrEnum):
    NONE = auto()
    STEP_DOWN = auto()
    CRASH = auto()
    RESTART = auto()
    FOLLOWER_OUTAGE = auto()
    IMPATIENT_CLIENT = auto()


class Remedy(StrEnum):
    """The ways in which a client frees space."""

    DROP_SEARCH_INDEX = auto()
    DROP_INDEX = auto()
    DROP = auto()
    DROP_DATABASE = auto()
    DELETE = auto()
    SHORTER_TTL = auto()
    SMALLER_CAP = auto()


@dataclass(frozen=True)
class Plan:
    resource: Resource
    disks_mib: list[int]
    open_files: int
    held_level: int | None
    flags: list[str]
    fault: Fault
    # The share of the workload after which the fault happens.
    fault_at: float
    # Every remedy must be accepted. This one also has enough data to let writes resume.
    main_remedy: Remedy

    def __str__(self) -> str:
        limit = f"{len(self.disks_mib)} x {self.open_files} files" if self.resource is Resource.DESCRIPTORS else f"{self.disks_mib} MiB"
        return f"{limit}, level {self.held_level or 'current'}, fault {self.fault}, remedy {self.main_remedy}"


def draw(random: Random, resource: Resource, extra_disk_mib: int) -> Plan:
    if resource is Resource.FOLLOWER_DISK:
        return replace(
            draw(random, Resource.DISK, 0),
            resource=resource,
            disks_mib=[2048, 2048, random.randint(160, 200)],
            fault=random.choice([Fault.NONE, Fault.CRASH, Fault.FOLLOWER_OUTAGE]),
            main_remedy=random.choice([Remedy.DROP, Remedy.DELETE]),
        )
    members = random.choice([1, 3])
    faults = [it for it in Fault if members > 1 or it not in (Fault.STEP_DOWN, Fault.FOLLOWER_OUTAGE)]
    flags = ["--ttl-seconds=1", "--slow-ms=60000", f"--search-memory={random.choice([2, 4, 8])}"]
    if resource is Resource.DISK:
        disk_mib, open_files = random.randint(256, 400) + extra_disk_mib, 4096
    else:
        disk_mib, open_files = 2048, random.randint(256, 400)
        # With small files, little data needs many descriptors.
        flags += [f"--{name}-kib={random.choice([64, 256, 8192])}" for name in ("log-segment", "memtable")]
    # With larger disks on the followers, the first leader hands over when it is full.
    follower_mib = disk_mib + random.choice([0, disk_mib // 5])
    return Plan(
        resource=resource,
        disks_mib=[disk_mib] + [follower_mib] * (members - 1),
        open_files=open_files,
        held_level=random.choice([None, None, None, 10, 9, 9, 8]),
        flags=flags,
        fault=random.choice(faults),
        fault_at=random.uniform(0.2, 0.9),
        main_remedy=random.choice([Remedy.DROP, Remedy.DROP_DATABASE, Remedy.DELETE, Remedy.SHORTER_TTL]),
    )
