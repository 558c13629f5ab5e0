"""Compares two deployments byte for byte, without any code or result of `cstore migrate`."""

from itertools import zip_longest
from typing import Any

from bson.codec_options import CodecOptions
from bson.raw_bson import RawBSONDocument

from harness import Client, Document

_RAW = CodecOptions(document_class=RawBSONDocument)
_DEFAULTS: Document = {"validationLevel": "strict", "validationAction": "error", "validator": {}, "hidden": False}


def _settings(described: Any) -> Document:
    kept = {
        name: value for name, value in described.items() if name not in ("v", "background", "ns") and _DEFAULTS.get(name, ()) != value
    }
    if "collation" in kept:
        kept["collation"] = {**kept["collation"], "version": None}
    if kept.get("2dsphereIndexVersion") == 4:
        kept["2dsphereIndexVersion"] = 3
    if "key" in kept:
        kept["key"] = list(kept["key"].items())
    return kept


def _catalog(client: Client, database: str) -> dict[str, Document]:
    catalog = {}
    for row in client[database].list_collections():
        name = row["name"]
        if not name.startswith("system.") and name != "cstore_migration":
            indexes: Any = [] if row["type"] == "view" else client[database][name].list_indexes()
            catalog[name] = {
                "type": row["type"],
                **_settings(row["options"]),
                "indexes": {it["name"]: _settings(it) for it in indexes},
            }
    return catalog


def _documents(client: Client, database: str, name: str, described: Document, natural_order: bool) -> Any:
    if described["type"] == "timeseries":
        return (sorted(row.items()) for row in client[database][name].find().sort("_id"))
    order = "$natural" if natural_order or described.get("capped") else "_id"
    return (row.raw for row in client[database][name].with_options(codec_options=_RAW).find().sort(order))


def assert_equal(source: Client, target: Client, databases: list[str], natural_order: bool) -> int:
    """Returns the number of documents. The order of capped collections is always compared."""
    count = 0
    for database in databases:
        expected, actual = _catalog(source, database), _catalog(target, database)
        for name in expected.keys() | actual.keys():
            assert expected.get(name) == actual.get(name), f"{database}.{name}: {expected.get(name)} != {actual.get(name)}"
            if expected[name]["type"] != "view":
                sides = [_documents(it, database, name, expected[name], natural_order) for it in (source, target)]
                for left, right in zip_longest(*sides):
                    assert left == right, f"{database}.{name}: {str(left)[:300]} != {str(right)[:300]}"
                    count += 1
    return count
