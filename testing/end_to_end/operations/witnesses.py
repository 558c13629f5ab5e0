"""The tools beside a witness, and the remedies for a full one."""

import os
from pathlib import Path

from faults import leave_free, memory_disk
from harness import wait_for
from manual import covers
from members import ORDERS, Cluster, eventually
from pymongo.errors import PyMongoError

_MIB = 1 << 20


@covers("single_data_voter", "witness_small", "witness_filling", "witness_full")
def full_witness(cluster: Cluster) -> None:
    first, second, witness = cluster.members
    cluster.sh('cstore member remove 3 --uri "$ADMIN"')
    witness.wipe()
    with memory_disk(Path("small"), 256):
        witness.start(witness=True, data_dir="small/data", backup_to=None, backup_key_file=None)
        cluster.sh(f'cstore member add {witness.peer} --witness --uri "$ADMIN"', "3 voters (including 1 witness)")
        witness.wait_until_ready()
        # Less than a new witness accepts, so that the disk fills quickly.
        leave_free(Path("small"), 90)

        def write() -> str:
            update = {"q": {"_id": 0}, "u": {"data": os.urandom(_MIB)}, "upsert": True}
            return str(cluster.client().shop.command("update", "large", updates=[update], check=False))

        # The witness has no users, so a tool that knows only its address must find a data member.
        seed = f"mongodb://admin@{witness.address}"
        cluster.sh(f"cstore check --uri {seed}", "2 members")
        cluster.sh(f"cstore backup --out copy.backup --uri {seed}")
        for _ in range(10):
            write()
        cluster.finds("witness_small", flags="--skip disk", uri=seed)
        cluster.sh(f"cstore status --uri {seed}", "if a data member fails, the witness has room for")

        def fill() -> None:
            second.kill()
            wait_for("a full witness", lambda: "14031" in write(), poll_seconds=0, ignore=PyMongoError)

        def resumes(remedy: str) -> None:
            eventually(f"a write after {remedy}", lambda: "'n': 1" in write())

        second.kill()
        resumes("the failure")
        cluster.finds("unreachable", "witness_filling", flags="--skip disk")
        fill()
        cluster.finds("unreachable", "witness_full", flags="--skip disk")
        cluster.sh('cstore status --uri "$ADMIN"', "the witness is full")
        assert cluster.client().shop.orders.count_documents({}) == ORDERS
        leave_free(Path("small"), 60)
        resumes("the volume has grown")

        fill()
        second.start()
        second.wait_until_ready()
        witness.wait_until_ready()
        resumes("the return")

        fill()
        second.wipe()
        second.start()
        second.wait_until_ready()
        witness.wait_until_ready()
        resumes("the replacement")

        fill()
        cluster.sh(f'cstore member remove {second.address} --uri "$ADMIN"')
        resumes("the removal")
        cluster.finds("even_voters", "single_data_voter", flags="--skip disk,witnesses")
        cluster.sh(f'cstore member remove {first.address} --uri "$ADMIN"', "add a data member", code=1)
