"""The intended differences of mongodump and mongorestore, which intended.py includes."""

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


def concerns_only(difference: Difference, text: str) -> bool:
    return all(text in name for name in difference.names())


RULES = [
    Rule(
        "old definitions are converted where MongoDB rejects them",
        DUMPS,
        "are converted, with a notice for each change",
        lambda it: is_ours(it, "old_definitions") and codes(it) == (1, 0),
    ),
    Rule(
        "text index version 1 is converted, because the server does not have it",
        DUMPS,
        "| `textIndexVersion: 1` | version 3",
        lambda it: (is_ours(it, "old_definitions") and says(it, "text index version 1") and concerns_only(it, " indexes"))
        or (is_theirs(it, "old_definitions") and refuses(it, "text index of version 1")),
    ),
    Rule(
        "weights are removed from an index that is not a text index",
        DUMPS,
        "`weights` without a text key",
        lambda it: (is_ours(it, "old_definitions") and says(it, "has weights") and concerns_only(it, " indexes"))
        or (is_theirs(it, "old_definitions") and refuses(it, "'weights' on a non-text index")),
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
        and refuses(it, "one or more errors", "target namespace exists"),
    ),
    Rule(
        "our dump has the measurements of a time series, not its buckets",
        SERIES,
        "`mongorestore` would create an ordinary collection",
        lambda it: is_ours(it, "dump")
        and "readings" in it.case.traits
        and (concerns_only(it, "readings") or (codes(it) == (1, 0) and not it.case.traits & {"root", "backup"})),
    ),
    Rule(
        "the server has no buckets for MongoDB's mongodump",
        SERIES,
        "`mongodump` fails on Collection Store's time series",
        lambda it: is_theirs(it, "dump") and refuses(it, "system.buckets.readings"),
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
        lambda it: is_ours(it, "restore") and "--nsFrom=$db$.$name$" in it.case.traits and concerns_only(it, "readings"),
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
        lambda it: is_ours(it, "restore") and "--noOptionsRestore" in it.case.traits and concerns_only(it, "recent"),
    ),
    Rule(
        "a missing .bson file does not empty a collection",
        TOOLS,
        "refuses to empty a collection whose `.bson` file is missing",
        lambda it: is_ours(it, "restore") and "no documents" in it.case.traits and refuses(it, "no .bson file"),
    ),
]
