"""Scenarios for the manual's recovery procedures. The same driver writes before and after each loss."""

import contextlib
import json
import os
import re
import shutil
import signal
import time
from pathlib import Path

from cluster import S3_PASSWORD, S3_USER, VOLUMES
from control_plane import Object
from procedures import assert_voters
from processes import rejected, wait_for
from pymongo import WriteConcern
from release import NAME, Release
from writer import Writer, writes


def data_directory(release: Release, ordinal: int | str) -> Path:
    return Path(VOLUMES, release.object("pvc", f"datadir-{NAME}-{ordinal}")["spec"]["volumeName"], "data")


def process_ids(release: Release, *ordinals: int | str) -> list[int]:
    flags = [f"--advertise={NAME}-{it}.{NAME}-headless.{release.namespace}." for it in ordinals]
    servers = []
    # This /proc has only the sandbox's processes.
    for command in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            servers += [int(command.name) for flag in flags if flag in (command / "cmdline").read_text()]
    assert len(servers) == len(ordinals), servers
    return servers


def kill(release: Release, *ordinals: int | str) -> None:
    for server in process_ids(release, *ordinals):
        os.kill(server, signal.SIGKILL)


def destroy(release: Release, *ordinals: int | str) -> None:
    """Empties the members' volumes and kills them, so that they neither step down nor upload their last writes."""
    directories, servers = [data_directory(release, it) for it in ordinals], process_ids(release, *ordinals)
    for server in servers:
        os.kill(server, signal.SIGSTOP)
    for directory in directories:
        shutil.rmtree(directory)
    for server in servers:
        os.kill(server, signal.SIGKILL)


def admin(release: Release, *arguments: str) -> str:
    login = ("--uri=mongodb://root@localhost", "--password-file=/etc/cstore/root.password")
    return release.kubectl("exec", f"{NAME}-0", "--", "cstore", *arguments, *login)


def assert_whole(release: Release) -> None:
    assert_voters(release, 3)
    admin(release, "check")


def one_volume(release: Release) -> None:
    """The first pod must rejoin instead of creating a second cluster, both on an emptied volume and on a new one."""
    release.apply(options=("--wait",))

    def has_rejoined() -> bool:
        container: Object = release.api.objects(release.namespace, "pods")[f"{NAME}-0"]["status"]["containerStatuses"][0]
        return bool(container["restartCount"] and container["ready"])

    with writes(release.root()):
        destroy(release, 0)
        wait_for("the member to rejoin", has_rejoined)
        # As after an installation that timed out.
        release.kubectl("create", "configmap", f"{NAME}-bootstrap", "--from-literal=state=pending")
        release.follow("One volume")
    assert_whole(release)


def two_volumes(release: Release) -> None:
    release.apply()
    root = release.root()
    with writes(root, is_outage=True) as writer:
        replicated = writer.progress()
        root.shop.get_collection("marks", write_concern=WriteConcern(w=3)).insert_one({})
        destroy(release, 0, 1)
        release.wait_until_ready(0)
        writer.allow_loss_after(replicated)
        release.follow("A majority of the volumes", 0)
        release.follow("A majority of the volumes", 1)
    release.assert_stops("Roll back", 0, "is in diagnostic mode")
    assert_whole(release)


def destroy_after_backup(release: Release, writer: Writer) -> None:
    """Every write that `cstore status` has reported as restorable must return."""
    shipped, written_at = writer.progress(), time.monotonic()

    def is_restorable() -> bool:
        age = time.monotonic() - written_at
        return any(int(it) + 1 < age for it in re.findall(r'"restorable_age_s": (\d+)', admin(release, "status", "--json")))

    wait_for("the write to be restorable", is_restorable, poll_seconds=5)
    destroy(release, 0, 1, 2)
    release.wait_until_ready(0)
    writer.allow_loss_after(shipped)


def all_volumes(release: Release) -> None:
    """Then the restored cluster loses its namespace, and returns from its own backups."""
    endpoint = release.cluster.s3_endpoint
    release.apply("auth.usernames={app}", "auth.databases={shop}", "auth.passwords={a}")
    with writes(release.client(username="app", password="a", authSource="shop"), is_outage=True) as writer:
        release.follow("Back up", 0, AWS_ACCESS_KEY_ID=S3_USER, AWS_SECRET_ACCESS_KEY=S3_PASSWORD, AWS_REGION="us-east-1",
                       AWS_ENDPOINT_URL=endpoint)
        release.follow("Back up", 1)
        assert not writer.errors, writer.errors
        destroy_after_backup(release, writer)
        release.follow("All volumes", 0)
        release.follow("All volumes", 2)
        release.assert_stops("All volumes", 3, "no complete backup", CLUSTER_ID="0" * 32)
        marker = data_directory(release, 0) / "restoring"
        marker.parent.mkdir(exist_ok=True)
        marker.touch()
        release.assert_stops("All volumes", 3, "unfinished restore")
        marker.unlink()
        release.follow("All volumes", 3)
        release.follow("All volumes", 4)
        assert_whole(release)

        cluster_id = json.loads(admin(release, "status", "--json"))["cluster_id"]
        destroy_after_backup(release, writer)
        release.kubectl("delete", "namespace", release.namespace)
        release.create_namespace()
        release.follow("All volumes", 1)
        assert cluster_id in release.follow("All volumes", 2)
        release.follow("All volumes", 3, CLUSTER_ID=cluster_id)
        with rejected(cluster_id):
            release.follow("All volumes", 4)
        release.follow("All volumes", 4, CLUSTER_ID=cluster_id)
    assert_whole(release)
