"""Writes that reach the stored forms of level 10 which small documents do not. Each asserts that it has reached its form."""

from random import Random

from member import Client, Member, new_session, wait_for
from values import Document

_PART_BYTES = 4 << 20
# More than one log entry takes.
_PARTS = 16
_VALUE_BYTES = 16 << 10
_VERSIONS = 200


def commit_in_parts(member: Member, client: Client) -> None:
    """The commit also has a delta. Its documents are then replaced by their hashes, which keeps the recording small."""
    session = new_session() | {"autocommit": False}
    client.run({"update": "versioned", "updates": [{"q": {}, "u": {"$inc": {"n": 1}}}], "startTransaction": True, **session})
    for part in range(_PARTS):
        client.run({"insert": "large", "documents": [{"_id": 100 + part, "part": f"{part:x}" * _PART_BYTES}], **session})
    before = member.status("applied_index")
    client.run({"commitTransaction": 1, "$db": "admin", **session})
    wait_for("a log entry for each part", lambda: member.status("applied_index") > before + _PARTS, seconds=5)
    hashed = [{"$set": {"part": {"$toHashedIndexKey": "$part"}}}]
    client.run({"update": "large", "updates": [{"q": {"_id": {"$gte": 100}}, "u": hashed, "multi": True}]})


def flush_deltas(member: Member, client: Client, identifier: int) -> None:
    """Flushes many versions of a document that cannot be compressed."""
    flush: Document = {"fsync": 1, "$db": "admin"}
    client.run(flush)
    earlier = set(member.data_dir.glob("engine/*/tables/*"))
    document = {"_id": identifier, "n": 0, "bytes": Random(identifier).randbytes(_VALUE_BYTES)}
    client.run({"insert": "versioned", "documents": [document]})
    find: Document = {"find": "versioned", "filter": {"_id": identifier}}
    inserted = client.run(find | {"readConcern": {"level": "snapshot"}})["cursor"]["atClusterTime"]
    for _ in range(_VERSIONS):
        client.run({"update": "versioned", "updates": [{"q": {"_id": identifier}, "u": {"$inc": {"n": 1}}}]})
    client.run(flush)
    assert client.read(find | {"readConcern": {"level": "snapshot", "atClusterTime": inserted}})[0]["n"] == 0
    flushed = sum(table.stat().st_size for table in set(member.data_dir.glob("engine/*/tables/*")) - earlier)
    assert _VALUE_BYTES < flushed < _VALUE_BYTES * _VERSIONS / 2, f"{flushed} bytes are not deltas"


def wait_for_search_segments(member: Member) -> None:
    wait_for("a search segment in a file", lambda: any(member.data_dir.glob("search/*.csindex.[0-9]*")))
