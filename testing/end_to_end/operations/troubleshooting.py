"""Troubleshooting: the server does not start, operations fail, and performance."""

import os
import secrets
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import manual
from faults import corrupt, fails, faulty_syncs, leave_free, memory_disk, undetectable
from manual import covers
from members import ORDERS, Cluster, eventually
from pymongo import timeout
from pymongo.errors import PyMongoError

_MIB = 1 << 20


def _fill(cluster: Cluster, mib: int) -> None:
    for _ in range(mib):
        cluster.client().shop.large.insert_many({"data": os.urandom(_MIB // 16)} for _ in range(16))


@covers(
    "cannot listen for peers",
    "is in use by another process",
    "was removed from the cluster",
    "this is a single-member cluster",
    "even_voters",
)
def failed_starts(cluster: Cluster) -> None:
    cluster.members[0].logs("this is a single-member cluster")
    last = cluster.members[2]
    cluster.sh(f"cstore serve --data-dir {last.directory}", "is in use by another process", code=1)
    last.stop()
    with socket.create_server((last.host, 17017)):
        last.start()
        last.exits("cannot listen for peers")
        last.start(peer_listen=f"{last.host}:17018")
        cluster.wait_until_whole()

    cluster.sh('cstore member remove 3 --uri "$ADMIN"')
    last.exits("was removed from the cluster")
    cluster.finds("even_voters")

    cluster.disconnect()
    last.wipe()
    last.start(join=None)
    last.wait_until_ready()
    last.restart()
    last.logs("this is a single-member cluster")
    last.wipe()
    last.start()
    cluster.is_healthy()


@covers("10107, 11602, network errors", "13436", "A member crashed or lost power", "no_leader", "unreachable", "recovering")
def crashes_and_maintenance(cluster: Cluster) -> None:
    leader, follower, survivor = cluster.by_role()
    direct = cluster.client(follower)
    with fails(10107):
        direct.shop.marks.insert_one({})
    direct.admin.command("replSetMaintenance", True)
    with fails(13436):
        direct.shop.orders.find_one()
    cluster.finds("recovering")
    direct.admin.command("replSetMaintenance", False)
    assert direct.shop.orders.find_one()

    lost = cluster.id_of(leader)
    leader.kill()
    cluster.client().shop.marks.insert_one({})
    report = cluster.finds("unreachable")
    assert [it["member"] for it in report["not_checked"]] == [lost] and report["passed"] == ["voters", "witnesses"], report
    follower.kill()
    cluster.finds("no_leader", "unreachable")
    survivor.kill()
    for member in cluster.members:
        member.start()
    cluster.is_healthy()


@covers("462, 292, 146", "exceeds the work limit", "112, 251", "286", "Writes hang", "High CPU, slow queries")
def failed_operations(cluster: Cluster) -> None:
    cluster.reconfigure(change_history_mib=1, memory_mib=128)
    cluster.wait_until_whole()
    client, leader = cluster.client(), cluster.by_role()[0]
    shop = client.shop
    with shop.marks.watch() as stream:
        shop.marks.insert_one({})
        token = stream.next()["_id"]

    update = {"update": "orders", "updates": [{"q": {"_id": 1}, "u": {"$inc": {"count": 1}}}]}
    with client.start_session() as idle, client.start_session() as other:
        with fails(112), other.start_transaction():
            shop.orders.find_one(1, session=other)
            shop.command(update)
            shop.command(update, session=other)
        idle.start_transaction()
        shop.command(update, session=idle)
        assert "'code': 50" in str(shop.command(update, maxTimeMS=500, check=False))
        cluster.js(manual.blocks("guide/transactions", "Monitoring")[0])
        with fails(251):
            idle.commit_transaction()
        assert other.with_transaction(lambda session: shop.command(update, session=session))["n"] == 1
    cluster.js("db.fsyncLock()", leader)
    assert "'code': 50" in str(shop.command(update, maxTimeMS=500, check=False))
    assert client.admin.command("currentOp")["fsyncLock"]
    cluster.js("db.fsyncUnlock()", leader)
    assert shop.orders.update_one({"_id": 1}, {"$inc": {"count": 1}}).modified_count == 1

    shop.command("profile", 0, slowms=-1)
    shop.orders.find_one({"count": -1})
    leader.logs("COLLSCAN")
    shop.command("profile", 0, slowms=100)

    expensive = {"$and": [{"data": {"$type": "binData"}}] * 3000}
    shop.partial.create_index("key", partialFilterExpression=expensive)
    with fails(2, text="exceeds the work limit"):
        shop.partial.insert_one({"data": bytes(_MIB)})
    shop.partial.drop_indexes()
    shop.partial.insert_one({"data": bytes(_MIB)})

    _fill(cluster, 30)
    with fails(292):
        shop.large.aggregate([{"$sort": {"data": 1}}], allowDiskUse=False)
    assert shop.large.aggregate([{"$sort": {"data": 1}}], batchSize=1).next()
    with fails(286):
        shop.marks.watch(resume_after=token).try_next()
    cluster.js(manual.blocks("guide/change_streams", "Retention")[0], leader)


@covers("InvalidBSON")
def field_name_with_nul(cluster: Cluster) -> None:
    name = secrets.token_urlsafe(12)
    cluster.write_everywhere({"_id": "bad", "before": os.urandom(2000), f"a{name}": "text", "after": os.urandom(2000)})
    cluster.close()
    for member in cluster.members:
        corrupt(member.directory / "wal", name.encode(), undetectable(ord(name[0])))
        member.start()
    cluster.wait_until_whole()
    shop = cluster.client().shop
    with fails(22):
        shop.marks.find_one("bad")
    assert "bad" in str(shop.command("validate", "marks"))
    cluster.sh('cstore check --uri "$ADMIN"', "bad", code=1)
    assert shop.marks.delete_one({"_id": "bad"}).deleted_count == 1
    cluster.sh('cstore check --uri "$ADMIN"')


@covers("14031", "disk_full", "disk_filling")
def full_disk(cluster: Cluster) -> None:
    with memory_disk(Path("wal"), 1024):
        member = cluster.by_role()[1]
        member.restart(log_dir="wal/log")
        cluster.wait_until_whole()
        cluster.sh("fallocate --length 300M wal/filler")
        leave_free(Path("wal"), 30)
        [problem] = cluster.finds("disk_filling")["problems"]
        assert "the WAL disk" in problem["message"] and problem["members"] == [cluster.id_of(member)], problem
        leave_free(Path("wal"), 1024)

        # A member is full once the free space is also less than its SSTables take.
        _fill(cluster, 8)
        cluster.wait_until_whole()
        for member in cluster.members:
            cluster.client(member).admin.command("fsync")
        leave_free(Path(), 100)
        cluster.sh("fallocate --length 60M filler")
        cluster.finds("disk_filling")
        shop, insert = cluster.client().shop, {"insert": "large", "documents": [{"data": os.urandom(_MIB)}]}

        def stays_full() -> bool:
            """A member that is nearly full gives up old files, which can free enough space. That space is taken again."""
            leave_free(Path(), 4)
            codes = {it["code"] for it in cluster.doctor("--skip backup")["problems"]}
            return codes == {"disk_full"} and "14031" in str(shop.command(insert, check=False))

        eventually("error 14031", stays_full)
        cluster.findings_seen.add("disk_full")
        leave_free(Path(), 4096)
        cluster.is_healthy()


@covers("no leader, after the disk is full")
def no_space_at_all(cluster: Cluster) -> None:
    leave_free(Path(), 0)
    # The write is either rejected, or in flight until there is space.
    with suppress(PyMongoError), timeout(15):
        cluster.client().shop.large.insert_one({"data": os.urandom(2 * _MIB)})
    eventually("the finding", lambda: "disk_full" in str(cluster.doctor()))
    leave_free(Path(), 4096)
    cluster.is_healthy()


@covers("High write latency", "Frequent elections, WAL fsync stalled", "slow_syncs")
def slow_disk(cluster: Cluster) -> None:
    # These are the symptoms of a slow member that stays the leader.
    cluster.reconfigure(no_health_checks=True)
    cluster.wait_until_whole()
    leader = cluster.by_role()[0]
    with faulty_syncs(leader, "delay_exit=200ms"):
        for _ in range(20):
            cluster.write_everywhere({})
    assert cluster.finds("slow_syncs")["problems"][0]["members"] == [cluster.id_of(leader)]
    assert cluster.client().admin.command("serverStatus")["repl"]["commitLatency"]
    with faulty_syncs(leader, "delay_exit=60s"):
        cluster.client().shop.command("insert", "marks", documents=[{}], maxTimeMS=500, check=False)
        leader.logs("WAL fsync stalled")
    with memory_disk(Path("fast"), 1024):
        leader.restart(log_dir="fast/wal")
        cluster.is_healthy()


@covers("262, the server is overloaded")
def load_shedding(cluster: Cluster) -> None:
    cluster.reconfigure(overload_queue=2, overload_delay_ms=20)
    cluster.wait_until_whole()
    marks = cluster.client().shop.marks
    rejections: list[PyMongoError] = []

    def insert_is_rejected() -> bool:
        try:
            marks.insert_one({})
        except PyMongoError as error:
            rejections.append(error)
        return bool(rejections)

    with ExitStack() as faults, ThreadPoolExecutor(64) as pool:
        for member in cluster.members:
            faults.enter_context(faulty_syncs(member, "delay_exit=50ms"))
        list(pool.map(lambda _: eventually("a rejection", insert_is_rejected), range(64)))
    with fails(262, text="the server is overloaded"):
        raise rejections[0]
    assert cluster.write_everywhere({})


@covers("unhealthy")
def unhealthy_leader(cluster: Cluster) -> None:
    leader = cluster.by_role()[0]
    with faulty_syncs(leader, "delay_exit=400ms"):

        def is_unhealthy() -> bool:
            cluster.client().shop.marks.insert_one({})
            return "is unhealthy: slow WAL writes" in leader.log()

        eventually("the verdict", is_unhealthy)
        eventually("a new leader", lambda: cluster.by_role()[0] is not leader)
        for _ in range(20):
            assert cluster.write_everywhere({})
        assert "unhealthy (slow WAL writes)" in cluster.sh('cstore status --uri "$ADMIN"')
        [problem] = cluster.finds("unhealthy", flags="--skip syncs")["problems"]
        assert problem["members"] == [cluster.id_of(leader)], problem
    leader.logs("is no longer unhealthy")
    cluster.finds(flags="--skip syncs")


@covers("Replication lag never shrinks")
def slow_snapshot(cluster: Cluster) -> None:
    cluster.reconfigure(
        snapshot_mib_per_second=1, log_retained_entries=1, log_segment_kib=1024, backup_to=None, backup_key_file=None
    )
    cluster.wait_until_whole()
    *others, last = cluster.by_role()
    last.stop()
    _fill(cluster, 30)
    eventually(
        "a truncated WAL", lambda: all(it.get("space", {}).get("log_bytes", 0) < 20 * _MIB for it in cluster.status()["members"])
    )
    last.start()
    eventually("a transfer", lambda: "sending a snapshot" in cluster.sh('cstore status --uri "$ADMIN"'))
    for member in others:
        member.restart(snapshot_mib_per_second=96)
    cluster.wait_until_whole()


@covers("Deletes free no space", "cursor_holds_space")
def forgotten_cursor(cluster: Cluster) -> None:
    leader, shop = cluster.by_role()[0], cluster.client().shop
    _fill(cluster, 24)
    cursor = shop.large.find(batch_size=1)
    cursor.next()
    shop.large.delete_many({})
    cluster.client().admin.command("fsync")

    def space(field: str) -> int:
        return next(int(it["space"][field]) for it in cluster.status()["members"] if it["listen"] == leader.address)

    eventually("retained versions", lambda: space("engine_snapshot_bytes") > 16 * _MIB)
    [problem] = cluster.finds("cursor_holds_space")["problems"]
    assert str(cursor.cursor_id) in problem["remedy"], problem
    cluster.js(problem["remedy"].partition(f"{leader.address}: ")[2], leader)
    shop.command("compact", "large", force=True)
    assert space("engine_table_bytes") < _MIB and shop.orders.count_documents({}) == ORDERS
    cluster.is_healthy()
