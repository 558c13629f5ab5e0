"""What cstore's replies leave out of MongoDB's, and why."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Omitted:
    pattern: str
    reason: str


# Each pattern is removed from both servers' texts, in this order.
OMITTED_TEXTS = [
    Omitted(
        r"^(Plan ?[eE]xecutor error|Executor error|Failed to optimize|Index build failed|Error in specification).*?"
        r" :: caused by :: ",
        "the phase of MongoDB's execution in which the error occurred",
    ),
    Omitted(
        r"Tree: \$and\n.*?\n(?= \w)| maxdist=.*?\n(?= planner)|(?<=in partial index: ).*|Input document: .*",
        "a dump of MongoDB's parsed query or its projected document",
    ),
    Omitted(
        r" Please see http.*|\. Information on supported commands.*| Is optimization disabled.*|, as these operators require.*",
        "advice about MongoDB itself, or links to its manual",
    ),
    Omitted(r" collation: \{ locale.*", "the collation key of a duplicate, instead of which cstore shows the value"),
    Omitted(
        r"FindCommandRequest\.|(?<=')find\.|, expected types .*",
        "the name of a class in mongod, and the order of a list of types",
    ),
    Omitted(r"unique: true, |, unique: true|, v: 2", "the order of the options in a quoted index specification"),
    Omitted(r"(?<=different options): .*| rather than \w+$", "the rest of the definition of an existing collection"),
    Omitted(
        r" on session .*?(?= does not match)| The active transaction number is .*",
        "the session's internal name and state",
    ),
    Omitted(
        r"^ |(?<='newRoot' expression ) |(?<=Did not consume ).*|(?<=Index keys cannot be ).*"
        r"|, given '\$\w+'\.$|Consider using [^:]*:: caused by :: ",
        "details of texts that apply shares with the frozen command formats",
    ),
]


def _under(command: str, *paths: str) -> str:
    """Matches these paths, and the fields below them, in the replies whose label begins with `command`."""
    return rf"{command}[^:]*: ({'|'.join(paths)})(\..*)?"


def _status(*paths: str) -> str:
    return _under("serverStatus", *paths)


def _explain(*names: str) -> str:
    return _under("explain", rf"(.*\.)?({'|'.join(names)})")


def _statistics(*names: str) -> str:
    return _under("collStats", rf"(cursor\.firstBatch\.storageStats\.)?({'|'.join(names)})")


# Each pattern matches "LABEL: PATH" of fields that cstore may lack. A field that it has must still have MongoDB's type.
OMITTED_FIELDS = [
    Omitted(
        _status(
            "wiredTiger", "tcmalloc", "locks", "queues", "collectionCatalog", "bucketCatalog", "batchedDeletes", "scramCache",
            "indexBuilds", "indexBulkBuilder", "internalTransactions", "logicalSessionRecordCache", "recoveryOplogApplier",
            "changeStreamPreImages", "oplogTruncationThread", r"oplogTruncation\.(total\w+|processingMethod|truncateMarkersCount)",
            r"asserts\.tripwire", r"mem\.secure\w+", r"connections\.threaded", r"network\.serviceExecutors",
            r"storageEngine\.(oldestRequired\w+|supportsPendingDrops|dropPendingIdents|backupCursorOpen)",
            r"flowControl\.(targetRateLimit|locksPerKiloOp|sustainerRate)", r"transactions\.transactionsCollectionWriteCount",
            r"metrics\.(wiredTiger|diskSpaceMonitor|abortExpiredTransactions|ttl\.collSubpasses\w+)",
            r"metrics\.operation\.(temporarily|transactionTooLarge)\w+",
        ),
        "parts of mongod that have no counterpart: its storage engine, allocator, lock manager, caches and background jobs",
    ),
    Omitted(
        _statistics("wiredTiger", "indexDetails", r"timeseries\.(avg|num)\w+"),
        "WiredTiger's tables and the buckets of time series",
    ),
    Omitted(
        _statistics("freeStorageSize") + "|" + _under("dbStats", r"\w*[fF]reeStorageSize"),
        "SSTables have no free space that is reused",
    ),
    Omitted(
        _status(
            "service", "shardSplits", "tenantMigrations", "twoPhaseCommitCoordinator", "queryAnalyzers", "querySettings", "fle",
            "trafficRecording", r"transactions\.\w+Prepared\w*", r"catalogStats\.(csfle|queryableEncryption)",
            r"connections\.(loadBalanced|queuedForEstablishment|establishmentRateLimit)",
            r"network\.(tcpFastOpen|ingressRequestRateLimiter|connsRejected\w+)", r"repl\.(primaryOnlyServices|userWriteBlock\w+)",
            r"metrics\.(mongos|queryStats|cursor\.open\.(multiTarget|singleTarget|queuedData))",
            # Commands that cstore lacks. It has those of every application.
            r"metrics\.commands\.(?!(find|insert|update|delete|aggregate|getMore)\b)[^.]+", r"metrics\.commands\.\w+\.rejected",
        ) + r"|.*\.queryableEncryptionLatencyMicros",
        "unsupported features: sharding, encrypted fields, query settings and statistics, rate limits, write blocking",
    ),
    Omitted(
        _status(
            r"electionMetrics\.(\w+Takeover|freezeTimeout|\w+CatchUp\w+)", r"repl\.rbid", r"metrics\.repl",
        ) + "|" + _under(
            "replSetGetStatus", "lastStableRecoveryTimestamp", "electionParticipantMetrics",
            r"electionCandidateMetrics\.(\w+AtElection|numCatchUpOps)",
        ),
        "MongoDB's replication protocol: Raft has no catch-up phase, no oplog fetcher and no rollback of applied writes",
    ),
    Omitted(
        _status(
            "defaultRWConcern", "featureCompatibilityVersion", "indexStats", r"catalogStats\.systemProfile",
        ),
        "reported by getDefaultRWConcern, getParameter, $indexStats and profile",
    ),
    Omitted(
        _status(
            "opWorkingTime", "profiler", "readConcernCounters", "readPreferenceCounters", "security", "transportSecurity",
            r"connections\.(exhaust\w+|awaitingTopologyChanges)", r"extra_info\.(threads|pressure)", r"flowControl\.isLagged\w+",
            r"network\.(physicalBytes\w+|numSlow\w+|compression|listenerProcessingTime)", r"transactions\.(retried\w+|lastCommitted\w+)",
            r"metrics\.(apiVersions|aggStageCounters|operatorCounters|changeStreams|dotsAndDollarsFields|getLastError)",
            r"metrics\.(logging|network|query|queryExecutor\.profiler)",
            r"metrics\.cursor\.(moreThanOneBatch|totalOpened|lifespan|open\.(noTimeout|pinned))",
            r"metrics\.commands\.\w+\.(?!total|failed)\w+",
            r"metrics\.operation\.(killedDueTo(Client|Default)\w+|\w+Connection\w+|unsendable\w+)",
        ),
        "not counted by cstore",
    ),
    Omitted(
        _under("hostInfo", r"extra\.(libcVersion|glibc_\w+|thp_\w+|overcommit_memory|mountInfo)"),
        "settings of the C library and the kernel that are tuned for mongod",
    ),
    Omitted(
        _under("validate", "nNonCompliantDocuments", r"indexDetails\.\w+\.warnings"),
        "validate does not evaluate the collection's validator, and never skips an index that is in use",
    ),
    Omitted(
        _explain(
            "works", "advanced", "needTime", "needYield", "saveState", "restoreState", "isEOF", "executionTimeMillisEstimate",
            "seeks", "dupsTested", "dupsDropped", "alreadyHasObj", "nSkipped", "memLimit", "type", "spills",
            "spilledDataStorageSize", "totalDataSizeSorted", r"stages\.nReturned", r"inputStages\.(nReturned|keysExamined)",
        ),
        "the stages of a plan run as one loop, which has no counters or timers for each stage",
    ),
    Omitted(
        _explain(r"max\w+Reached", "prunedSimilarIndexes", "optimizationTimeMillis", "score", "serverParameters"),
        "limits, scores and parameters of MongoDB's planner",
    ),
    Omitted(
        _explain(r"indexBounds\.(start|end)Key\w*", r"transformBy\._id")
        + "|" + _under("explain view", r"command\.\w+")
        + "|" + _under("explain id", r"queryPlanner\.(queryHash|planCache\w+)"),
        "cstore shows bounds as intervals, projections and commands as sent, and no cache key for an _id lookup",
    ),
]

# Fields that may also have another type or, for `stage`, another value.
OTHER_FIELDS = [
    Omitted(
        _under("explain match, (group|count|lookup)", "queryPlanner", "executionStats", "stages"),
        "plans of MongoDB's slot-based engine; cstore has the form of the classic engine, and a COUNT stage for $count",
    ),
    Omitted(
        _under("explain two indexes", r".*\.filter\.[ab]"),
        "unless the bounds decide the filter, a FETCH tests all of it, and shows all of it",
    ),
    Omitted(
        _explain(r"stages\.\$(set|unwind)", r"transformBy\.d\.\$add"),
        "cstore shows stages and expressions as they were sent",
    ),
]
