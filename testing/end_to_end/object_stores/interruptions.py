"""Commands that are killed or give up in the middle resume. The mock counts their downloads."""

import json
import re
from collections.abc import Callable

from deployment import CSTORE, REPOSITORY, Deployment, content, insert, transfer, until, write_and_ship
from mock_store import MockStore, Rules


def _kill_at(deployment: Deployment, store: MockStore, download: str, command: list[str], is_ready: Callable[[], object]) -> None:
    """Kills the command while it retries the download, once it has processed the earlier ones."""
    store.throttles = lambda it: download in it
    process = deployment.spawn("killed", [CSTORE, *command, deployment.access])
    until("a retry", lambda: "retrying for up to" in deployment.log("killed") and is_ready())
    process.kill()
    _heal(store)


def _give_up_at(deployment: Deployment, store: MockStore, download: str) -> None:
    store.throttles = lambda it: download in it
    deployment.use(store.endpoint, RETRY_SECONDS="0")
    assert "run the same command again" in deployment.run(*deployment.restore, code=1)
    deployment.use(store.endpoint)
    deployment.spawn("refused", [CSTORE, "serve", f"--data-dir={deployment.directory}/restored", "--listen=127.0.0.1:19000"])
    until("the server to refuse the directory", lambda: "incomplete restore" in deployment.log("refused"))


def _heal(store: MockStore) -> None:
    store.throttles = lambda download: False
    store.downloads.clear()


def _sections(store: MockStore) -> list[list[str]]:
    """The ids of the only backup's objects."""
    [name] = store.names("/backups/")
    manifest = json.loads(store.objects[name].content[10:-4])
    return [[it["id"] for it in section["objects"]] for section in manifest["sections"]]


def _downloaded_data(store: MockStore) -> set[str]:
    return {key.rsplit("/")[-1] for key in store.downloads if "/data/" in key}


def scheduled_backup(deployment: Deployment) -> None:
    store, member = deployment.mock(Rules()), deployment.serve("member")
    insert(member, 24)
    member.kill()
    member = deployment.back_up("member")
    until("the backup", lambda: store.names("/backups/"))
    backed_up = content(member)
    for mebibytes in 24, 0:
        write_and_ship(member, mebibytes)
    expected = content(member)
    member.kill()
    (head, *tables, last), segments = _sections(store), store.names("/wal/")
    assert tables

    received = deployment.directory / "restored/engine/restored-tables"
    _kill_at(deployment, store, last[0], deployment.restore, lambda: len(list(received.glob("?" * 32))) == len(tables))
    _give_up_at(deployment, store, segments[-1])
    assert _downloaded_data(store) == {*head, *last}
    _heal(store)
    assert "resuming" in deployment.assert_restores(expected)
    assert not _downloaded_data(store)
    assert sum(len(store.objects[key].content) for key in store.downloads) < 20 << 20

    # An earlier target must not inherit the replayed entries.
    _give_up_at(deployment, store, segments[-1])
    _heal(store)
    index = store.names("/backups/")[0].split("-")[-2]
    deployment.assert_restores(backed_up, "--to-index", index)

    verify = ["backup", "--verify", REPOSITORY]
    previous = segments[-2].split("/")[-1]
    journaled = lambda: any(previous in it.read_text() for it in deployment.directory.glob("cstore-resume-*/*"))
    _kill_at(deployment, store, segments[-1], verify, journaled)
    assert "resumed" in deployment.run(*verify) and not _downloaded_data(store)
    assert "resumed" not in deployment.run(*verify) and _downloaded_data(store)


def manual_backup_and_import(deployment: Deployment) -> None:
    store, member = deployment.mock(Rules()), deployment.serve("member")
    insert(member, 17)
    expected, backup = content(member), ["backup", f"--uri={member.uri}", "--out", REPOSITORY]
    taken = re.findall(r"\S+:\d\d\.\d+Z", deployment.run(*backup))[0]
    [[*_, last]] = _sections(store)
    _give_up_at(deployment, store, last)
    _heal(store)
    output = deployment.assert_restores(expected, "--to-time=2999-01-01T00:00:00Z")
    assert _downloaded_data(store) == {last}
    assert f"restored up to {taken}" in output and "Nothing later is stored" in output, output

    deployment.run(*transfer(member, "export", "orders"))
    _kill_at(deployment, store, f"bytes={16 << 20}-", transfer(member, "import", "copy"), lambda: True)
    deployment.run(*transfer(member, "import", "copy"))
    assert len(store.downloads) == 1 and content(member, "copy") == expected
    assert not list(deployment.directory.glob("cstore-resume-*/*"))

    deployment.run(*backup)
    assert "Writes may be missing" in deployment.run(*deployment.restore, f"--to-time={taken}")


def long_outage(deployment: Deployment) -> None:
    """The outage outlasts the minute after which a member ends an idle backup."""
    store, member = deployment.mock(Rules()), deployment.serve("member")
    insert(member, 16)
    store.throttles_data_uploads = True
    deployment.spawn("backup", [CSTORE, "backup", f"--uri={member.uri}", "--out", REPOSITORY, deployment.access])
    seconds_left = re.compile(r"retrying for up to (\d+)")
    until("70 s of retries", lambda: any(int(it) < 530 for it in seconds_left.findall(deployment.log("backup"))))
    store.throttles_data_uploads = False
    until("the backup", lambda: store.names("/backups/"))
    assert "% after " in deployment.log("backup")
    deployment.assert_restores(content(member))


SCENARIOS = [scheduled_backup, manual_backup_and_import, long_outage]
