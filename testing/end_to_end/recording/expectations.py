"""Describes the state as the released server reports it, in the form that tests/released/recording.rs reads."""

import hashlib
import json

import bson
from bson import json_util

import schema
from member import Client, Member
from values import Document

# Fields of a change event that follow from the log.
_EVENT_FIELDS = "operationType ns to documentKey clusterTime txnNumber fullDocument fullDocumentBeforeChange updateDescription"


def _json(value: Document) -> Document:
    return dict(json.loads(json_util.dumps(value, json_options=json_util.RELAXED_JSON_OPTIONS)))


def _query(client: Client, command: Document) -> Document:
    documents = client.read(command)
    # Nested, because the encoder moves a top-level `_id` to the front.
    encoded = b"".join(bson.encode({"": document})[6:-1] for document in documents)
    digest = hashlib.sha256(encoded).hexdigest()
    return {"database": client.database, "command": _json(command), "count": len(documents), "sha256": digest}


def _can_be_scanned(index: Document) -> bool:
    is_ordered = all(kind in (1, -1, "hashed") and "$**" not in path for path, kind in index["key"].items())
    return is_ordered and not index.keys() & {"partialFilterExpression", "hidden", "clustered"}


def state(member: Member, databases: list[str]) -> Document:
    """Every collection's options and indexes, and its documents in natural order and in the order of each index."""
    collections, queries = [], []
    special = {collection.name: collection.queries for collection in schema.ALL}
    pipelines = {collection.name: collection.pipelines for collection in schema.ALL}
    for client in map(member.client, databases):
        for listed in client.read({"listCollections": 1}):
            name = listed["name"]
            if name.startswith("system."):
                continue
            indexes = [] if listed["type"] == "view" else client.read({"listIndexes": name})
            collections.append(_json({"database": client.database, "name": name, "options": listed["options"], "indexes": indexes}))
            scans = [{"hint": index["name"]} for index in indexes if _can_be_scanned(index)]
            queries.append(_query(client, {"find": name}))
            queries += [_query(client, {"find": name, **scan, "projection": {"_id": 1}}) for scan in scans + special.get(name, [])]
            queries += [_query(client, {"aggregate": name, "pipeline": stages, "cursor": {}}) for stages in pipelines.get(name, [])]
    return {"collections": collections, "queries": queries}


def resume_token(client: Client) -> Document:
    cursor = client.run({"aggregate": 1, "pipeline": [{"$changeStream": {}}], "cursor": {}})["cursor"]
    client.run({"killCursors": "$cmd.aggregate", "cursors": [bson.Int64(cursor["id"])]})
    return dict(cursor["postBatchResumeToken"])


def events(client: Client, token: Document) -> Document:
    """The database's change events after `token`, with their own tokens."""
    stream = {"$changeStream": {"resumeAfter": token, "fullDocumentBeforeChange": "whenAvailable"}}
    pipeline = [stream, {"$match": {"ns.coll": {"$ne": "large"}}}, {"$project": dict.fromkeys(_EVENT_FIELDS.split(), 1)}]
    return _query(client, {"aggregate": 1, "pipeline": pipeline, "cursor": {}})
