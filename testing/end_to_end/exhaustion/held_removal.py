"""Below feature level 9, keys are deleted one by one. Removing more keys than fit the free space must still free a full disk."""

from random import Random

from cluster import WAIT_SECONDS, Cluster
from oracle import Oracle
from plan import MIB, Fault, Plan, Remedy, Resource
from remedies import apply
from scenario import stop_cleanly

# The scenarios by name.
PLANS = {
    f"held_{remedy}": Plan(Resource.DISK, [1024], 4096, 8, ["--memory=2048", "--slow-ms=60000"], Fault.NONE, 0, remedy)
    for remedy in (Remedy.DROP_INDEX, Remedy.DROP, Remedy.DELETE)
}
INDEX_BYTES = 300 * MIB
TITLE_BYTES = 1500
TAGS = 30
BATCH_DOCUMENTS = 100


def run(plan: Plan, random: Random, cluster: Cluster, findings: list[str]) -> str:
    oracle = Oracle(cluster, findings)
    member, collection = cluster.members[0], oracle.client[plan.main_remedy.value].data
    oracle.write()
    # Every entry repeats a random title, so the index is incompressible and all of its runs overlap.
    collection.create_index([("tags", 1), ("title", 1)])
    for _ in range(INDEX_BYTES // (TITLE_BYTES * TAGS * BATCH_DOCUMENTS)):
        collection.insert_many({"title": random.randbytes(TITLE_BYTES), "tags": list(range(TAGS))} for _ in range(BATCH_DOCUMENTS))
    # A stopped member has no unfinished compaction, whose space would come back later.
    stop_cleanly(member)
    member.occupy_disk()
    member.spawn()
    oracle.eventually("the disk to be full", oracle.rejects_writes)
    before = member.describe_disk()

    def has_recovered() -> bool:
        is_removed = apply(plan.main_remedy, oracle.client)
        return is_removed and member.bytes_in("data/engine/**/*") < INDEX_BYTES * 2 // 3 and oracle.write()

    if oracle.eventually(f"{plan.main_remedy} to free the disk", has_recovered, 3 * WAIT_SECONDS):
        oracle.every_member_has_the_ledger()
    return f"from {before} to {member.describe_disk()}"
