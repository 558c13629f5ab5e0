"""The tools beside a witness, and the remedies for a full one."""

import os
from pathlib import Path

from faults import leave_free, memory_disk
from manual import covers
from members import Cluster, eventually

_MIB = 1 << 20


@covers("single_data_voter", "witness_small", "witness_filling", "witness_full")
def full_witness(cluster: Cluster) -> None:
    first, second, witness = cluster.members
    cluster.sh('cstore member remove 3 --uri "$ADMIN"')
    witness.wipe()
    with memory_disk(Path("small"), 400):
        witness.start(witness=True, data_dir="small/data", backup_to=None, backup_key_file=None)
        cluster.sh(f'cstore member add {witness.peer} --witness --uri "$ADMIN"', "3 voters (including 1 witness)")
        witness.wait_until_ready()

        def insert() -> str:
            return str(cluster.client().shop.command("insert", "large", documents=[{"data": os.urandom(_MIB)}], check=False))

        # The witness has no users, so a tool that knows only its address must find a data member.
        seed = f"mongodb://admin@{witness.address}"
        cluster.sh(f"cstore check --uri {seed}", "2 members")
        cluster.sh(f"cstore backup copy.backup --uri {seed}")
        for _ in range(30):
            insert()
        cluster.finds("witness_small", flags="--skip disk", uri=seed)
        cluster.sh(f"cstore status --uri {seed}", "if a data member fails, the witness has room for")

        second.kill()
        eventually("a write without the second member", lambda: "'n': 1" in insert())
        cluster.finds("unreachable", "witness_filling", flags="--skip disk")
        leave_free(Path("small"), 8)
        eventually("error 14031", lambda: "14031" in insert())
        cluster.finds("unreachable", "witness_full", flags="--skip disk")
        cluster.sh('cstore status --uri "$ADMIN"', "the witness is full")

        leave_free(Path("small"), 400)
        eventually("a write after the volume has grown", lambda: "'n': 1" in insert())
        leave_free(Path("small"), 8)
        eventually("error 14031", lambda: "14031" in insert())
        cluster.sh('cstore member remove 2 --uri "$ADMIN"')
        leave_free(Path("small"), 400)
        eventually("a write after the removal", lambda: "'n': 1" in insert())
        cluster.finds("even_voters", "single_data_voter", flags="--skip disk,witnesses")
        cluster.sh(f'cstore member remove {first.address} --uri "$ADMIN"', "add a data member", code=1)
