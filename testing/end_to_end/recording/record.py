"""Records a release: runs a workload on its binary, and keeps the files that it wrote and the answers that it gave.

See tests/released/README.md.
"""

import argparse
import datetime
import json
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time

import expectations
import large_values
from member import Client, Member, new_session
from schema import DELTAS, TRANSACTIONS
from values import Document
from workload import Workload

# The leader expires a session after 30 minutes by its monotonic clock, and looks for such sessions once a minute.
_SESSION_EXPIRY_SECONDS = 32 * 60 + 15
# After a minute without log entries, the cluster time advances by a command of its own.
_PAUSE_SECONDS = 70


def _start(member: Member, held_level: int | None, writes: int) -> list[Workload]:
    """Returns the workloads. With a held level, one of them has collections and log entries in that level's formats."""
    workloads = []
    if held_level:
        member.start(f"--hold-feature-level={held_level}")
        held = Workload(member.client("held"), held_level, seed=2)
        held.create(documents=4)
        member.backup("first.backup")
        held.write(writes // 10)
        held.change_catalog()
        member.end(signal.SIGTERM)
        workloads.append(held)
    member.start()
    for workload in workloads:
        workload.client = member.client(workload.client.database)
    main = Workload(member.client("shop"), member.level_above(held_level or 0), seed=1)
    main.create(documents=10)
    if not held_level:
        member.backup("first.backup")
    return [main, *workloads]


def _create_user(client: Client) -> None:
    privilege = {"resource": {"db": "shop", "collection": "cases"}, "actions": ["find"]}
    client.run({"createRole": "clerk", "privileges": [privilege], "roles": []})
    client.run({"createUser": "reader", "pwd": "sample", "roles": ["clerk"]})


def _expire_session(member: Member, client: Client) -> None:
    """Retries a write after its session has expired, so that it is applied twice."""
    write = {"update": "retried", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"n": 1}}, "upsert": True}], **new_session()}
    client.run(write)
    print(f"waiting {_SESSION_EXPIRY_SECONDS // 60} minutes for sessions to expire", flush=True)
    member.pause(_PAUSE_SECONDS)
    time.sleep(_SESSION_EXPIRY_SECONDS - _PAUSE_SECONDS)
    client.run(write)
    assert client.read({"find": "retried"})[0]["n"] == 2, "the session has not expired"


def _checkpoint(member: Member, workloads: list[Workload]) -> Document:
    """The state, and a log index and a time at which the member had it."""
    for workload in workloads:
        workload.wait_for_expiry()
    state = expectations.state(member, [workload.client.database for workload in workloads])
    index = member.status("applied_index")
    # DDL carries the time at which it is archived.
    member.wait_until_archived(index)
    now = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    time.sleep(0.01)
    return {"index": index, "time": now, **state}


def _write(workloads: list[Workload], writes: int) -> None:
    main, *held = workloads
    main.write(writes // 2)
    main.change_catalog()
    main.contend(writes // 10)
    for workload in held:
        workload.write(writes // 10)
    main.write(writes // 3)


def _back_up_tables(member: Member, workloads: list[Workload]) -> None:
    """Adds a backup of the current SSTables to the repository. A member takes one only when its interval has passed."""
    member.end(signal.SIGTERM)
    member.start("--backup-interval=10s")
    member.wait_for_scheduled_backup()
    member.end(signal.SIGTERM)
    member.start()
    for workload in workloads:
        workload.client = member.client(workload.client.database)


def record(member: Member, arguments: argparse.Namespace) -> Document:
    member.use_repository()
    workloads = _start(member, arguments.held_level, arguments.writes)
    member.wait_for_scheduled_backup()
    main = workloads[0]
    if not arguments.no_session_expiry:
        _expire_session(member, main.client)
    expected: Document = {}
    token = None
    if main.level >= TRANSACTIONS:
        _create_user(main.client)
        token = expectations.resume_token(main.client)
    _write(workloads, arguments.writes // 3)
    main.write_column_blocks()
    expected["middle"] = _checkpoint(member, workloads)
    main.write(10)
    if main.level >= DELTAS:
        large_values.flush_deltas(member, main.client, 1)
    _back_up_tables(member, workloads)
    main.exceed_one_entry()
    if main.level >= DELTAS:
        large_values.commit_in_parts(member, main.client)
    _write(workloads, arguments.writes * 2 // 3)
    if main.level >= DELTAS:
        large_values.wait_for_search_segments(member)
        large_values.flush_deltas(member, main.client, 2)
        # The killed directory must have a WAL to replay.
        main.write(arguments.writes // 20)
    expected["end"] = _checkpoint(member, workloads)
    if token:
        expected["events"] = expectations.events(main.client, token)
    member.backup("last.backup")
    member.wait_until_archived(member.status("applied_index"))

    member.end(signal.SIGKILL)
    shutil.copytree(member.data_dir, member.work / "killed")
    member.start()
    member.end(signal.SIGTERM)
    member.data_dir.rename(member.work / "stopped")
    return expected


def _pack(work: pathlib.Path, names: list[str], output: pathlib.Path) -> None:
    """One file, because the archive and the directories' WALs hold the same bytes."""
    tar = ["tar", "--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--directory", str(work), *names]
    packed = subprocess.run(tar, check=True, stdout=subprocess.PIPE).stdout
    subprocess.run(["zstd", "--quiet", "-19", "--long=27", "-o", str(output)], input=packed, check=True)


def _render(expected: Document) -> str:
    """JSON with one line for each collection and query."""
    text = json.dumps(expected, ensure_ascii=False, separators=(",", ":"))
    return text.replace('{"database":', '\n{"database":') + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cstore", help="the released binary")
    parser.add_argument("output", type=pathlib.Path, help="the release's folder in tests/released")
    parser.add_argument("--port", type=int, default=27400, help="the first of three ports (default: %(default)s)")
    parser.add_argument("--writes", type=int, default=4000, help="the approximate number of commands (default: %(default)s)")
    parser.add_argument("--held-level", type=int, help="begin at this feature level, as an upgraded cluster does")
    parser.add_argument("--no-directories", action="store_true", help="keep only the backups and the archive")
    parser.add_argument("--no-session-expiry", action="store_true", help="do not wait half an hour for sessions to expire")
    arguments = parser.parse_args()
    packed = arguments.output / "recording.tar.zst"
    if packed.exists():
        raise SystemExit(f"{packed} exists; a recording is never replaced")
    work = pathlib.Path(tempfile.mkdtemp(prefix="recording-"))
    print(f"working in {work}, which is kept after a failure", flush=True)
    member = Member(arguments.cstore, work, arguments.port)
    try:
        expected = record(member, arguments)
    finally:
        member.end(signal.SIGKILL)
    arguments.output.mkdir(parents=True, exist_ok=True)
    (arguments.output / "recording.json").write_text(_render(expected))
    backups = ["first.backup", "last.backup", "archive", "repository", "backup.key"]
    _pack(work, [*backups, *([] if arguments.no_directories else ["killed", "stopped"])], packed)
    shutil.rmtree(work)
    for name in sorted({name for name, _ in Client.outcomes}):
        print(f"{name}: {Client.outcomes[name, False]} succeeded, {Client.outcomes[name, True]} failed")
    print(f"{expected['end']['index']} log entries, {packed.stat().st_size} bytes")


if __name__ == "__main__":
    main()
