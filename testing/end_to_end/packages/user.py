"""A user of the wheel, driven by lifecycle.py. Usage: user.py SETS MEMBERS [FLAG...]"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from collection_store import ReplicaSet, StartError
from query import exercise

sets, flags = int(sys.argv[1]), sys.argv[3:]
members: Any = int(sys.argv[2])
try:
    with ThreadPoolExecutor(sets) as pool:
        replica_sets = list(pool.map(lambda _: ReplicaSet(members, flags=flags), range(sets)))
except StartError as error:
    sys.exit(f"StartError: {error}")

# A forked child that exits must not stop its parent's replica sets.
if os.fork() == 0:
    sys.exit()
os.wait()

for replica_set in replica_sets:
    exercise(replica_set.uri, members)
print("ready", flush=True)
for _ in sys.stdin:
    for replica_set in replica_sets:
        replica_set.stop()
    print("stopped", flush=True)
