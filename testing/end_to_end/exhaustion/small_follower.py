"""A follower's disk fills completely while the majority has room. Once a client has removed the data, it must catch up unaided."""

from contextlib import ExitStack, suppress
from random import Random

from cluster import WAIT_SECONDS, Cluster
from oracle import DATABASE, Oracle
from plan import MIB, Fault, Plan, Remedy
from pymongo.errors import PyMongoError
from scenario import stop_cleanly
from workloads import SEARCH_LEVEL, Step, Workload, documents, transactions

# Many entries, one large commit, and small entries that write much.
WORKLOAD_NAMES = ["inserts", "transactions", "index_builds"]
# The leader first frees its own copy, and the follower then waits before it resyncs.
CATCH_UP_SECONDS = 4 * WAIT_SECONDS
# Below this level, a transaction of over 32 MiB is rejected whatever the free space.
LARGE_COMMIT_LEVEL = 10
SMALL_COMMIT_BYTES = 28 * MIB


def run(workload: Workload, plan: Plan, random: Random, cluster: Cluster, findings: list[str]) -> str:
    oracle = Oracle(cluster, findings)
    client, follower = oracle.client, cluster.members[-1]
    kept = documents(random, random.randint(1, 12) * MIB)
    client.kept.data.insert_many(kept)
    if (plan.held_level or SEARCH_LEVEL) >= SEARCH_LEVEL:
        client.kept.data.create_search_index({"definition": {"mappings": {"dynamic": True}}})
    steps = 0
    with ExitStack() as held:
        # The follower also holds up to nine memtables.
        while cluster.members[0].bytes_in("data/engine/**/*") < follower.disk_bytes + 80 * MIB:
            size = int(random.uniform(0.2, 0.6) * follower.disk_bytes)
            if workload.step is transactions and plan.held_level and plan.held_level < LARGE_COMMIT_LEVEL:
                size = min(size, SMALL_COMMIT_BYTES)
            steps += 1
            assert steps < 30, "a majority with space must accept writes"
            try:
                workload.step(Step(cluster, random, steps, client[DATABASE][f"step{steps}"], size, held))
            except PyMongoError as error:
                oracle.is_shortage(error, may_disconnect=False)
    oracle.eventually("the majority to accept writes", oracle.write)
    if plan.fault is not Fault.NONE:
        victim = cluster.leader(client) if plan.fault is Fault.CRASH else follower
        victim.kill()
        victim.spawn()

    def remove_data() -> bool:
        for name in client[DATABASE].list_collection_names():
            if plan.main_remedy is Remedy.DELETE:
                client[DATABASE][name].drop_indexes()
                client[DATABASE][name].delete_many({})
            else:
                client[DATABASE][name].drop()
        return oracle.write()

    oracle.eventually(f"{plan.main_remedy} to work", remove_data)
    with follower.client(serverSelectionTimeoutMS=1000, socketTimeoutMS=5000) as direct:
        # Readers must not keep the old files. A follower that has restarted may not serve them yet.
        with suppress(PyMongoError):
            direct.kept.command("find", "data", batchSize=1)
            direct.kept.command("aggregate", "data", pipeline=[{"$changeStream": {}}], cursor={}, maxTimeMS=1000)

        def has_recovered() -> bool:
            is_current = direct.ledger.entries.distinct("_id") == client.ledger.entries.distinct("_id")
            is_voter = follower.address in client.admin.command("hello")["hosts"]
            return is_current and is_voter and follower.free_bytes() > follower.reserve_bytes

        if not oracle.eventually("the follower to catch up", has_recovered, CATCH_UP_SECONDS):
            return f"{steps} steps"
        assert [it["body"] for it in direct.kept.data.find(sort=[("_id", 1)])] == [it["body"] for it in kept], "the kept data differs"
    oracle.eventually("the follower to close its deleted files", lambda: not follower.holds_deleted_files())
    resyncs = follower.log().count("rejoins as member")
    assert resyncs <= 1, f"the follower resynced {resyncs} times"

    # The follower must count in a quorum again, also after a restart.
    stop_cleanly(follower)
    follower.spawn()
    stop_cleanly(cluster.members[0])
    oracle.stopped.append(cluster.members[0])
    oracle.eventually("writes that need the follower", oracle.write)
    oracle.stopped.pop().spawn()
    oracle.every_member_has_the_ledger()
    return f"{steps} steps, {resyncs} resyncs"
