"""Removes from the outcome of a case what differs between any two runs, and what makes no difference to a server."""

import json
import re
import time
from typing import Any

from bson import json_util

from harness import Document

# The fields of commands and their statements that mean the same when they are absent.
DEFAULTS: Document = {
    **dict.fromkeys(["multi", "upsert", "new", "remove", "nameOnly", "authorizedCollections", "dropTarget", "full"], False),
    **dict.fromkeys(["filter", "query", "cursor", "readConcern", "projection", "sort"], {}),
    **dict.fromkeys(["skip", "limit"], 0),
    "ordered": True,
    "scale": 1,
    "digestPassword": True,
    "$readPreference": {"mode": "primaryPreferred"},
}
STATEMENTS = {"updates", "deletes", "indexes", "explain", "writeConcern", "readConcern", "replSetReconfig", "members"}
COUNTERS = {"txnNumber", "getMore", "cursors", "afterClusterTime"}
CLOCKS = {"$clusterTime", "operationTime", "opTime", "electionId", "lsid"}
# mongosh's notices, which are not a method's result.
WARNINGS = re.compile(r"^(DeprecationWarning:|Warning:|Setting read preference) .*\n", re.M)


def command_fields(value: Any) -> Any:
    if isinstance(value, list):
        return [command_fields(it) for it in value]
    if not isinstance(value, dict):
        return value
    if "$changeStream" in str(value.get("pipeline")):
        first, *rest = value["pipeline"]
        value = value | {"pipeline": [command_fields(first["$changeStream"]), *rest]}
    if "getMore" in value or "killCursors" in value:
        value = {name: it for name, it in value.items() if name != "$readPreference"}
    if "find" in value and value.get("limit") == 1:
        value = {name: it for name, it in value.items() if name not in ("singleBatch", "batchSize")}
    return {name: "set" if name in COUNTERS else command_fields(it) if name in STATEMENTS else it
            for name, it in sorted(value.items()) if name not in CLOCKS and not (name in DEFAULTS and it == DEFAULTS[name])}


def result_fields(value: Any, varies: bool) -> Any:
    if isinstance(value, list):
        return [result_fields(it, varies) for it in value]
    if isinstance(value, dict):
        fields = sorted(value.items()) if varies else value.items()
        return {name: result_fields(it, varies) for name, it in fields if name not in CLOCKS}
    return type(value).__name__.replace("float", "int") if varies else value


def without_new_values(text: str) -> str:
    """Replaces the current time, and the random part of generated ObjectIds."""
    def is_recent(seconds: float) -> bool:
        return abs(seconds - time.time()) < 86_400

    def object_id(found: re.Match[str]) -> str:
        return "new" if is_recent(int(found[1], 16)) else found[0] if int(found[2], 16) < 2 else f"{found[1]}…"

    text = re.sub(r'(?<="\$oid": ")(\w{8})(\w{16})', object_id, text)
    return re.sub(r"\b\d{13}\b", lambda found: "now" if is_recent(int(found[0]) / 1000) else found[0], text)


def comparable(outcome: Document, note: str) -> Document:
    varies, output = "varies" in note, WARNINGS.sub("", outcome["output"])
    parts = {"output": re.sub(r"[\d.]+", "0", output) if varies else output}
    if "error" in outcome:
        parts["error"] = outcome["error"]
    else:
        parts["result"] = json.dumps(result_fields(outcome["result"], varies))
    if "other commands" not in note:
        commands = outcome["commands"][-1 if "last command" in note else 0:1 if "first command" in note else None]
        parts["commands"] = json_util.dumps(command_fields(commands), json_options=json_util.CANONICAL_JSON_OPTIONS)
    return {name: without_new_values(text) for name, text in parts.items()}
