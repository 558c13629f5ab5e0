"""The intended differences of mongodump and mongorestore, which intended.py includes."""

from collections.abc import Iterable

import bson

from case import Difference, Rule

DUMPS = "reference/migration.md"
TOOLS = "reference/import_export.md"
SERIES = "reference/time_series.md"


def is_ours(difference: Difference, family: str) -> bool:
    """Whether our tools ran a case of this family, and kept the promises that the family checks by itself."""
    return difference.family == family and difference.trial.maker == "cstore" and "violation" not in difference.actual


def is_theirs(difference: Difference, family: str) -> bool:
    return difference.family == family and difference.trial.maker == "MongoDB"


def codes(difference: Difference) -> tuple[int, int]:
    """The exit code of MongoDB's tools on MongoDB, and that of the trial."""
    return difference.expected["exit code"], difference.actual["exit code"]


def says(difference: Difference, *texts: str) -> bool:
    return any(text in entry for entry in difference.trial.log for text in texts)


def refuses(difference: Difference, *texts: str) -> bool:
    """Whether the trial failed with one of these messages, and destroyed nothing."""
    return codes(difference)[1] == 1 and says(difference, *texts) and not difference.actual.get("lost")


def crashes_on(difference: Difference, collection: str) -> bool:
    """Whether MongoDB's mongodump crashed before it printed its error: it closes the archive while other collections are being opened."""
    has_crashed = codes(difference)[1] == 2 and says(difference, "panic: send on closed channel")
    return has_crashed and says(difference, collection) and not difference.actual.get("lost")


def concerns_only(difference: Difference, *collections: str) -> bool:
    """Whether nothing differs but collections of these names, in whatever database."""
    return all(name.rpartition(" ")[0].partition(".")[2] in collections for name in difference.names())


def is_converted(difference: Difference, notice: str) -> bool:
    """Whether our tool restored an old dump with this notice, and only index options differ whose conversion is listed below."""
    if not (is_ours(difference, "old_definitions") and codes(difference) == (0, 0) and says(difference, notice)):
        return False
    listed = {("other", "textIndexVersion"), ("old", "weights"), ("old", "expireAfterSeconds")}

    def rest(indexes: dict[str, dict[str, object]]) -> object:
        return {(name, field): it for name, index in indexes.items() for field, it in index.items() if (name, field) not in listed}

    return all(it.endswith(" indexes") and rest(difference.expected[it]) == rest(difference.actual[it]) for it in difference.names())


def has_plain_measurements(difference: Difference) -> bool:
    """Whether the time series has become an ordinary collection with the same measurements."""
    name = "shop.readings documents"
    found = sorted(repr(sorted(bson.decode(it).items())) for it in difference.actual.get(name, []))
    return concerns_only(difference, "readings") and found == difference.expected.get(name)


def has_matching_measurements(difference: Difference) -> bool:
    """Whether a dump with a query has restored exactly the measurements that the server finds for that query."""

    def rows(documents: Iterable[bytes]) -> list[str]:
        return sorted(repr(sorted(bson.decode(it).items())) for it in documents)

    found = rows(difference.actual.get("shop.readings documents", []))
    matching = rows(map(bson.encode, difference.trial.references["matching measurements"]))
    restored = {it for it in difference.actual if it.endswith(" documents")}
    return found == matching and restored <= {"shop.readings documents"} and difference.actual["exit code of mongorestore"] == 0


def has_query_of_series(difference: Difference) -> bool:
    return "matching measurements" in difference.trial.references


def has_ordinary_readings(difference: Difference) -> bool:
    """Whether an ordinary collection has the four measurements. MongoDB's tool has failed, so there is nothing else to compare with."""
    names = [it.removesuffix(" documents") for it in difference.actual if it.endswith("readings documents")]
    found = [(difference.actual[f"{it} options"][0], len(difference.actual[f"{it} documents"])) for it in names]
    return ("collection", 4) in found


def has_series(difference: Difference, name: str, count: int) -> bool:
    kind, _ = difference.actual.get(f"{name} options", ("", {}))
    return bool(kind == "timeseries") and len(difference.actual[f"{name} documents"]) == count


def skips_only_scripts(difference: Difference) -> bool:
    """Whether a restricted user could not create `system.js`, and the result is that of MongoDB's tool without that collection."""
    is_refused = says(difference, 'to execute command { create: "system.js"') and not difference.case.traits & {"root", "restore"}
    return is_refused and difference.actual == difference.trial.references.get("without scripts")


RULES = [
    Rule(
        "old definitions that MongoDB rejects become the expected ones",
        DUMPS,
        "are converted, with a notice for each change",
        lambda it: is_ours(it, "old_definitions") and codes(it) == (1, 0),
    ),
    Rule(
        "text index version 1 is converted, because the server does not have it",
        DUMPS,
        "| `textIndexVersion: 1` | version 3",
        lambda it: is_converted(it, "text index version 1")
        or (is_theirs(it, "old_definitions") and refuses(it, "text index of version 1")),
    ),
    Rule(
        "weights are removed from an index that is not a text index",
        DUMPS,
        "`weights` without a text key",
        lambda it: is_converted(it, "has weights") or (is_theirs(it, "old_definitions") and refuses(it, "'weights' on a non-text index")),
    ),
    Rule(
        "a converted text index that rejects a document is not built",
        DUMPS,
        "A restore then keeps the documents, names the index, and exits with 1",
        lambda it: is_ours(it, "old_definitions") and refuses(it, "the index other was not built"),
    ),
    Rule(
        "a lifetime that is out of range is removed",
        DUMPS,
        "| `expireAfterSeconds` that is negative, NaN or too large | removed",
        lambda it: is_converted(it, "is out of range"),
    ),
    Rule(
        "measurements are added to an existing time series",
        TOOLS,
        "`mongorestore` adds to an existing time series, with a warning",
        lambda it: is_ours(it, "restore")
        and codes(it) == (1, 0)
        and says(it, "adding to the existing time series")
        and has_series(it, "shop.readings", 8),
    ),
    Rule(
        "stored functions that the user may not create are skipped",
        DUMPS,
        "`system.js` is skipped, with a warning, below feature level 11 or if the user may not create it",
        lambda it: is_ours(it, "restore") and codes(it) == (1, 0) and skips_only_scripts(it),
    ),
    Rule(
        "the replay reaches the source's state where MongoDB's tool does not",
        DUMPS,
        "Unlike MongoDB's tool, it also replays",
        lambda it: it.family == "oplog" and it.actual.get("is the source's state", False),
    ),
    Rule(
        "applyOps neither upserts nor moves a collection aside",
        DUMPS,
        "if a document was updated and deleted before the dump reached it (as on MongoDB 8.3), or if the oplog renames a collection",
        lambda it: is_theirs(it, "oplog")
        and "concurrent" in it.case.traits
        and (refuses(it, "target namespace exists") or (it.actual["updates a missing document"] and refuses(it, "one or more errors"))),
    ),
    Rule(
        "our dump has the measurements of a time series, not its buckets",
        SERIES,
        "`mongorestore` would create an ordinary collection",
        lambda it: is_ours(it, "dump")
        and "readings" in it.case.traits
        and (
            has_plain_measurements(it)
            or (codes(it) == (1, 0) and not it.case.traits & {"root", "backup"} and not has_query_of_series(it))
        ),
    ),
    Rule(
        "the query of a dump can test any field of a measurement",
        SERIES,
        "can test any field of a measurement",
        lambda it: is_ours(it, "dump") and codes(it) == (1, 0) and has_query_of_series(it) and has_matching_measurements(it),
    ),
    Rule(
        "the server has no buckets for MongoDB's mongodump",
        SERIES,
        "`mongodump` fails on Collection Store's time series",
        lambda it: is_theirs(it, "dump") and (refuses(it, "system.buckets.readings") or crashes_on(it, "system.buckets.readings")),
    ),
    Rule(
        "a dump of a missing collection checks the query, and writes a valid archive",
        TOOLS,
        "A dump of a missing collection still checks `--query`, and writes an archive that can be restored",
        lambda it: is_ours(it, "dump")
        and "only missing" in it.case.traits
        and (refuses(it, "--query: ") or it.names() == ["exit code of mongorestore"]),
    ),
    Rule(
        "compressed documents are read from a pipe",
        TOOLS,
        "`mongorestore` recognizes gzip by its content, also in a pipe",
        lambda it: is_ours(it, "restore") and {"piped file", "--gzip"} <= it.case.traits and codes(it) == (1, 0),
    ),
    Rule(
        "an empty pipe or metadata file is taken for the result of a failure",
        TOOLS,
        "An empty metadata file is an error, and so is an empty pipe with `--drop`",
        lambda it: is_ours(it, "restore")
        and any(trait in it.case.traits and refuses(it, text) for trait, text in (("empty metadata", "corrupt"), ("--drop", "is empty"))),
    ),
    Rule(
        "a time series is renamed by its own name, not by that of its buckets",
        TOOLS,
        "`--nsFrom` matches the name of a time series, not that of its buckets",
        lambda it: is_ours(it, "restore")
        and "--nsFrom=$db$.$name$" in it.case.traits
        and concerns_only(it, "shop_readings", "shop_system.buckets.readings")
        and has_series(it, "all.shop_readings", 4),
    ),
    Rule(
        "a dry run reads the documents",
        TOOLS,
        "`mongorestore --dryRun` reads all documents, and fails if the dump is corrupt",
        lambda it: is_ours(it, "restore") and {"--dryRun", "truncated"} <= it.case.traits and refuses(it, "truncated"),
    ),
    Rule(
        "a dump from a snapshot does not read the oplog",
        TOOLS,
        "`mongodump --oplog` needs no privilege on the oplog if it reads a snapshot",
        lambda it: is_ours(it, "dump") and "--oplog" in it.case.traits and not it.case.traits & {"root", "backup"} and codes(it) == (1, 0),
    ),
    Rule(
        "--noOptionsRestore keeps views",
        TOOLS,
        "`--noOptionsRestore` restores a view as a view, not as an empty collection",
        lambda it: is_ours(it, "restore") and "--noOptionsRestore" in it.case.traits and concerns_only(it, "recent", "shop_recent"),
    ),
    Rule(
        "--noOptionsRestore makes a time series an ordinary collection",
        TOOLS,
        "and a time series as an ordinary collection, where MongoDB's tool fails",
        lambda it: is_ours(it, "restore")
        and {"--noOptionsRestore", "readings"} <= it.case.traits
        and codes(it) == (1, 0)
        and has_ordinary_readings(it),
    ),
    Rule(
        "a failed --drop keeps the old collection",
        TOOLS,
        "only when the new one is complete",
        lambda it: is_ours(it, "restore")
        and "--drop" in it.case.traits
        and codes(it) == (1, 1)
        and it.names() == ["lost"]
        and not it.actual["lost"],
    ),
    Rule(
        "a missing .bson file does not empty a collection",
        TOOLS,
        "refuses to empty a collection whose `.bson` file is missing",
        lambda it: is_ours(it, "restore") and "no documents" in it.case.traits and refuses(it, "no .bson file"),
    ),
]
