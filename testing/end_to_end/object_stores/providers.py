"""Backup, retention, verification, restore, export and import on each kind of store."""

import base64
import json
import math
import os
import re
import shutil
import subprocess
from collections.abc import Callable
from datetime import timedelta

from deployment import REPOSITORY, SECRET, Deployment, content, insert, metric, transfer, until, write_and_ship
from harness import Server
from mock_store import Object, Rules

_SHORT_RETENTION = ["--backup-interval=3s", "--backup-retention=1s"]


def _use_everything(deployment: Deployment) -> None:
    member = deployment.back_up("member", *_SHORT_RETENTION)
    # An export of this size has two parts.
    write_and_ship(member, 7)
    until("retention", lambda: "deleted the expired backup" in deployment.log("member"))
    deployment.run(*transfer(member, "export", "orders"))
    deployment.run(*transfer(member, "import", "copy"))
    expected = content(member)
    assert content(member, "copy") == expected
    member.kill()
    assert " failed: " not in deployment.log("member")
    deployment.run("backup", "--verify", REPOSITORY)
    deployment.assert_restores(expected)


def like_amazon(deployment: Deployment) -> None:
    store = deployment.mock(
        Rules(requires_checksum=True, is_virtual_hosted=True, kms_key="alias/backups"),
        ADDRESSING_STYLE="virtual",
        SERVER_SIDE_ENCRYPTION="aws:kms",
        KMS_KEY_ID="alias/backups",
        STORAGE_CLASS="STANDARD_IA",
    )
    _use_everything(deployment)
    for key, stored in store.objects.items():
        assert stored.headers.get("x-amz-storage-class") == ("STANDARD_IA" if len(stored.content) >= 128 << 10 else None), key


def like_backblaze(deployment: Deployment) -> None:
    deployment.mock(Rules(requires_checksum=True, rejects_amz_checksum=True, conditional_put="rejected"))
    _use_everything(deployment)


def like_google(deployment: Deployment) -> None:
    deployment.mock(Rules(conditional_put="ignored", has_bulk_delete=False, reports_missing_on_delete=True))
    _use_everything(deployment)


def _outlast_locks(deployment: Deployment, rules: Rules) -> None:
    store = deployment.mock(rules)
    # The rate limit makes a backup outlast the first heartbeat of its claim.
    member = deployment.back_up("member", *_SHORT_RETENTION, "--backup-mib-per-second=1")
    write_and_ship(member, 3)
    until("a renewed claim", lambda: any(key.endswith("/1") for key in store.names("/claims/")))
    until("a locked backup", lambda: "until the store's lock ends" in deployment.log("member"))
    oldest = {store.names(part)[0] for part in ("/backups/", "/wal/", "/claims/", "/revisions/")}
    write_and_ship(member)
    rules.lock_seconds = 10
    until("retention", lambda: oldest.isdisjoint(store.names("")))
    write_and_ship(member)
    expected = content(member)
    member.kill()
    assert " failed: " not in deployment.log("member")
    deployment.run("backup", "--verify", REPOSITORY)
    deployment.assert_restores(expected)


def like_cloudflare_locked(deployment: Deployment) -> None:
    _outlast_locks(deployment, Rules(lock_seconds=math.inf, lock_error=(409, "ObjectLockedByBucketPolicy")))


def like_google_locked(deployment: Deployment) -> None:
    _outlast_locks(deployment, Rules(lock_seconds=math.inf, conditional_put="ignored", has_bulk_delete=False))


def clones_that_may_only_create(deployment: Deployment) -> None:
    clones(deployment, lock_seconds=math.inf)


def clones(deployment: Deployment, lock_seconds: float = 0) -> None:
    """Two clones compete for the record of a fork, with neither conditional PUT nor deletion."""
    rules = Rules(conditional_put="ignored", may_delete=False, lock_seconds=lock_seconds, lock_error=(403, "AccessDenied"))
    store = deployment.mock(rules)
    original = deployment.back_up("a", "--backup-retention=off")
    write_and_ship(original)
    original.kill()
    for name in "bc":
        shutil.copytree(deployment.directory / "a", deployment.directory / name)
    original.crash_and_restart()
    write_and_ship(original)

    # The intent of a killed writer holds up both clones, until it expires.
    intents, abandoned = store.names("/key-check")[0].replace("key-check", "forks/.cstore-partial-1/"), Object(b"intent", {})
    with store.lock:
        store.objects[intents + "killed"] = abandoned
    members = {"a": original, **{name: deployment.back_up(name, "--backup-retention=off") for name in "bc"}}
    for member in members.values():
        insert(member)
    until("several attempts", lambda: sum(key.startswith(intents) for key in list(store.objects)) > 10)
    assert not store.names("/forks/")
    abandoned.modified -= timedelta(minutes=3)

    until("two branches", lambda: len(store.names("/forks/")) >= 2)
    for member in members.values():
        write_and_ship(member)
    for member in members.values():
        until("the member's history", lambda: _histories(member))
        deployment.assert_restores(content(member), "--history", _histories(member)[0])


def _histories(member: Server) -> list[str]:
    with member.client() as client:
        return re.findall(r'history is "(?!unknown)(\w+)"', str(client.admin.command("cstoreStatus")))


def _mc(*arguments: str) -> str:
    return subprocess.run(["mc", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def _create_bucket(endpoint: str, *flags: str) -> None:
    os.environ["MC_HOST_store"] = endpoint.replace("//", f"//owner:{SECRET}@")
    until("the store", lambda: subprocess.run(["mc", "mb", *flags, "store/bucket"], capture_output=True).returncode == 0)


def _minio(deployment: Deployment, *bucket_flags: str) -> str:
    variables = ["MINIO_ROOT_USER=owner", f"MINIO_ROOT_PASSWORD={SECRET}", "MINIO_UPDATE=off", "MINIO_BROWSER=off"]
    variables.append(f"MINIO_KMS_SECRET_KEY=backups:{base64.b64encode(os.urandom(32)).decode()}")
    command = [os.environ["MINIO"], "server", "--address=127.0.0.1:9000", f"{deployment.directory}/minio"]
    deployment.spawn("minio", ["env", *variables, *command])
    _create_bucket("http://127.0.0.1:9000", *bucket_flags)
    return "http://127.0.0.1:9000"


def minio_object_lock(deployment: Deployment) -> None:
    endpoint = _minio(deployment, "--with-lock")
    _mc("retention", "set", "--default", "compliance", "1d", "store/bucket")
    deployment.use(endpoint, SERVER_SIDE_ENCRYPTION="aws:kms", KMS_KEY_ID="backups", STORAGE_CLASS="REDUCED_REDUNDANCY")
    _use_everything(deployment)
    described = _mc("stat", "--json", "store/bucket/orders.json")
    assert all(word in described for word in ("COMPLIANCE", "aws:kms", "REDUCED_REDUNDANCY")), described


def minio_restricted_keys(deployment: Deployment) -> None:
    endpoint, policy = _minio(deployment), deployment.directory / "policy"
    resources = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"]
    statement = {"Effect": "Allow", "Action": ["s3:ListBucket", "s3:GetObject", "s3:PutObject"], "Resource": resources}
    policy.write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    _mc("admin", "policy", "create", "store", "no-delete", str(policy))
    for user in "first", "second":
        _mc("admin", "user", "add", "store", user, SECRET)
        _mc("admin", "policy", "attach", "store", "no-delete", "--user", user)
    deployment.use(endpoint, "first", SERVER_SIDE_ENCRYPTION="AES256")
    member = deployment.back_up("member", *_SHORT_RETENTION)
    until("the advice", lambda: "or set backup_retention to" in deployment.log("member"))
    member.kill()

    member = deployment.back_up("member", "--backup-interval=3s", "--backup-retention=off")
    write_and_ship(member)
    deployment.use(endpoint, "second")
    _mc("admin", "user", "remove", "store", "first")
    write_and_ship(member)
    assert metric(member, "failing") == 0 and " failed: " not in deployment.log("member")
    assert "retention: off" in deployment.run("backup", "--list", REPOSITORY)
    deployment.assert_restores(content(member))


def seaweedfs(deployment: Deployment) -> None:
    data = deployment.directory / "weed"
    data.mkdir()
    identity = {"name": "owner", "credentials": [{"accessKey": "owner", "secretKey": SECRET}], "actions": ["Admin"]}
    (data / "s3.json").write_text(json.dumps({"identities": [identity]}))
    flags = ["-ip=127.0.0.1", "-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=32", f"-dir={data}"]
    flags += ["-s3", f"-s3.config={data}/s3.json", f"-s3.localSocket={data}/s3", f"-filer.localSocket={data}/filer"]
    deployment.spawn("weed", ["weed", "server", *flags])
    _create_bucket("http://127.0.0.1:8333")
    deployment.use("http://127.0.0.1:8333")
    _use_everything(deployment)


SCENARIOS: list[Callable[[Deployment], None]] = [
    like_amazon, like_backblaze, like_google, like_cloudflare_locked, like_google_locked, clones, clones_that_may_only_create,
    minio_object_lock, minio_restricted_keys, seaweedfs,
]
