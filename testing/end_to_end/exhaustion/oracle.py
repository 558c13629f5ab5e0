"""What must hold when a resource has run out. A violation is recorded, so that it does not hide later ones."""

from collections.abc import Callable
from itertools import count
from threading import Lock

from cluster import WAIT_SECONDS, Cluster, Member
from harness import Document, wait_for
from plan import MIB
from pymongo.errors import BulkWriteError, ConnectionFailure, OperationFailure, PyMongoError

DATABASE = "workload"
# ExceededMemoryLimit, TransactionTooLarge, IngressRequestRateLimitExceeded and OutOfDiskSpace.
SHORTAGES = {146, 257, 462, 14031}
# A full leader steps down, so these need no injected fault.
FAILOVERS = {91, 189, 251, 10107, 11600, 11602, 13435, 13436}
# The preallocated WAL, and the history's last segment.
FIXED_BYTES = 64 * MIB


def error_code(error: PyMongoError) -> int | None:
    if isinstance(error, BulkWriteError):
        return int((error.details["writeErrors"] or error.details["writeConcernErrors"])[0]["code"])
    return error.code if isinstance(error, OperationFailure) else None


def describe(error: BaseException) -> str:
    if isinstance(error, BulkWriteError):
        return f"{error_code(error)} {(error.details['writeErrors'] or error.details['writeConcernErrors'])[0]['errmsg']}"
    code = error_code(error) if isinstance(error, PyMongoError) else None
    return f"{code or type(error).__name__} {str(error).partition(', full error')[0][:300]}"


class Oracle:
    def __init__(self, cluster: Cluster, findings: list[str]) -> None:
        self.cluster, self.findings = cluster, findings
        self.client = cluster.client()
        # The members that a fault has stopped. The lock is held while one stops or starts.
        self.stopped: list[Member] = []
        self.restarting = Lock()
        self._ledger: set[int] = set()
        self._numbers = count()

    def members_are_up(self) -> bool:
        with self.restarting:
            for member in self.cluster.members:
                if member not in self.stopped:
                    member.assert_running()
        return True

    def eventually(self, what: str, condition: Callable[[], object], seconds: float = WAIT_SECONDS) -> bool:
        try:
            wait_for(what, lambda: self.members_are_up() and condition(), seconds, 0.25, PyMongoError)
        except TimeoutError as error:
            cause = f" ({describe(error.__cause__)})" if error.__cause__ else ""
            self.findings.append(f"{error}{cause}; disks: {'; '.join(it.describe_disk() for it in self.cluster.members)}")
            return False
        return True

    def write(self) -> bool:
        number = next(self._numbers)
        self.client.ledger.entries.insert_one({"_id": number})
        self._ledger.add(number)
        return True

    def rejects_writes(self) -> bool:
        try:
            return not self.write()
        except PyMongoError as error:
            return self.is_shortage(error, may_disconnect=True)

    def is_shortage(self, error: PyMongoError, may_disconnect: bool) -> bool:
        """Any other error must come from a failover."""
        self.members_are_up()
        details = getattr(error, "details", None)
        code = error_code(error) or (details.get("code") if isinstance(details, dict) else None)
        if code not in SHORTAGES | FAILOVERS and not (may_disconnect and isinstance(error, ConnectionFailure)):
            self.findings.append(f"unclear error: {describe(error)}")
        return code in SHORTAGES

    def work_ends(self, collections: list[str]) -> None:
        """No client is waiting, so any index build has lost its client or its leader."""

        def builds() -> set[str]:
            database = self.client[DATABASE]
            existing = set(collections) & set(database.list_collection_names())
            return {it for it in existing if database.command("collStats", it).get("indexBuilds")}

        hidden_polls = 0

        def has_ended() -> bool:
            nonlocal hidden_polls
            active = {"currentOp": 1, "active": True, "ns": {"$regex": rf"^{DATABASE}\."}}
            operations, building = self.client.admin.command(active)["inprog"], builds()
            # A new leader takes a moment to resume a build.
            hidden_polls = hidden_polls + 1 if building and not operations else 0
            if hidden_polls == 12:
                self.findings.append("currentOp does not show an index build")
            return not operations and not building

        self.eventually("the work of departed clients and leaders to end", has_ended)

    def garbage_is_freed(self) -> None:
        """Writes must resume unaided if the documents leave room for the reserve and the change history."""

        def has_no_room() -> bool:
            live = sum(self.client[it].command("dbStats")["dataSize"] for it in self.client.list_database_names())
            return any(
                1.1 * live + it.bytes_in("data/search/*") + 1.125 * it.reserve_bytes + FIXED_BYTES > 0.95 * it.disk_bytes
                for it in self.cluster.members
            )

        self.eventually("writes to resume unaided, since little data is live", lambda: has_no_room() or self.write())

    def documents_remain(self, acknowledged: list[tuple[str, Document, int]]) -> None:
        for name, matching, least in acknowledged:
            collection = self.client[DATABASE][name]
            if not self.eventually(f"{least} acknowledged documents in {name}", lambda: collection.count_documents(matching) >= least):
                return

    def every_member_has_the_ledger(self) -> None:
        for member in self.cluster.members:
            with member.client(serverSelectionTimeoutMS=1000, socketTimeoutMS=5000) as client:
                entries = client.ledger.entries
                self.eventually(f"acknowledged writes on {member.volume.name}", lambda: self._ledger <= set(entries.distinct("_id")))
