"""The tested applications, in the order of the results table."""

from dataclasses import dataclass


@dataclass(frozen=True)
class KnownFailure:
    error: str
    """Part of the error message on cstore. Any other failure is unexpected."""
    cause: str


@dataclass(frozen=True)
class Application:
    title: str
    package: str
    script: str
    """Takes a connection string with an unused database, and the package name."""
    exercised: str
    environment: str = "venv"
    """The virtual environment of a Python script."""
    starts_servers: bool = False
    """The script takes the path of a program named `mongod` instead."""
    known_failure: KnownFailure | None = None


APPLICATIONS = {
    "agenda": Application(
        "Agenda", "agenda", "agenda_jobs.mjs",
        "two workers compete for 40 jobs, woken by a change stream; failing, repeating and unique jobs",
    ),
    "ansible": Application(
        "Ansible", "ansible", "ansible_modules.py",
        "`community.mongodb`, three members: initiation, users, roles, indexes, parameters, oplog, maintenance, stepdown",
        environment="venv-ansible",
        starts_servers=True,
    ),
    "beam": Application(
        "Apache Beam", "apache-beam", "beam_partitions.py",
        "partitions from `splitVector` and `$bucketAuto`, for three types of `_id`; filters, projections, writes",
        environment="venv-beam",
    ),
    "beanie": Application(
        "Beanie", "beanie", "beanie_garden.py",
        "links, revisions, inheritance, text search, bulk writes, a transaction, a view of a time series",
    ),
    "celery": Application(
        "Celery", "celery", "celery_tasks.py",
        "broker and result backend, two workers: chains, groups, chords, priorities, control commands, broadcasts",
    ),
    "sessions": Application(
        "connect-mongo", "connect-mongo", "connect_sessions.mjs",
        "two Express servers share sessions: touch, logout, expiry, clearing",
    ),
    "django": Application(
        "Django MongoDB Backend", "django-mongodb-backend", "django_library.py",
        "schema changes, joins, subqueries, aggregates, unions, date and text functions, JSON, a rollback",
    ),
    "eve": Application(
        "Eve", "eve", "eve_places.py",
        "`$near`, `$nearSphere`, `$geoWithin` and `$geoIntersects` with `2dsphere` and `2d` indexes; invalid shapes",
    ),
    "fiftyone": Application(
        "FiftyOne", "fiftyone", "fiftyone_datasets.py",
        "label filters, patches, groups, aggregations, geo queries, evaluation, video frames, cloning and merging",
        environment="venv-fiftyone",
    ),
    "fiftyone_sort": Application(
        "FiftyOne", "fiftyone", "fiftyone_sorting.py",
        "`quantiles()` and the view expression `sort()`",
        environment="venv-fiftyone",
        known_failure=KnownFailure("$function is not supported", "needs `$function` (server-side JavaScript)"),
    ),
    "girder": Application(
        "Girder", "girder", "girder_files.py",
        "the server through its REST API: accounts, groups, permissions, uploads, search, consistency check",
    ),
    "langchain": Application(
        "LangChain", "langchain-mongodb", "langchain_history.py",
        "a chat history written by two processes, read with and without an index",
    ),
    "langgraph": Application(
        "LangGraph checkpointer", "langgraph-checkpoint-mongodb", "langgraph_checkpoints.py",
        "interrupt a workflow, resume it on another connection, list and fork its history",
    ),
    "mcp": Application(
        "MongoDB MCP Server", "mongodb-mcp-server", "mcp_tools.mjs",
        "over stdio: queries, writes, indexes, schemas, statistics, `explain`, export; what its index check accepts and refuses",
    ),
    "migrate": Application(
        "migrate-mongo", "migrate-mongo", "migrate_schema.mjs",
        "migrations up and down: pipeline updates, validators, indexes, renames, views; one that fails",
    ),
    "memory_server": Application(
        "mongodb-memory-server", "mongodb-memory-server-core", "node_memory_server.mjs",
        "standalone and replica sets of one and three, with and without `auth`: restart, transactions, change streams",
        starts_servers=True,
    ),
    "mongoengine": Application(
        "MongoEngine", "mongoengine", "mongoengine_blog.py",
        "references, cascades, sequences, GridFS, positional updates, text and geo queries",
    ),
    "mongoose": Application(
        "Mongoose", "mongoose", "mongoose_shop.mjs",
        "population, discriminators, versioning, collations, transactions, a change stream, text search, `syncIndexes`",
    ),
    "mongoose7": Application("Mongoose", "mongoose-7", "mongoose_shop.mjs", "as above"),
    "parse": Application(
        "Parse Server", "parse-server", "parse_places.mjs",
        "unsorted lists, `near`, `withinKilometers`, `withinGeoBox`, `withinPolygon`, `polygonContains`, `$geoNear`",
    ),
    "parse8": Application("Parse Server", "parse-server-8", "parse_places.mjs", "as above"),
    "parse7": Application("Parse Server", "parse-server-7", "parse_places.mjs", "as above"),
    "payload": Application(
        "Payload", "payload", "payload_content.mjs",
        "the local API: logins, localized drafts and versions, relationships, joins, geo queries, a rollback",
    ),
    "socketio": Application(
        "Socket.IO adapter", "@socket.io/mongo-adapter", "socketio_events.mjs",
        "two servers: rooms, acknowledgements, connection recovery; the capped collection stays bounded",
    ),
    "winston": Application(
        "winston-mongodb", "winston-mongodb", "winston_logs.mjs",
        "capped by size and by count: logging, queries, reopening, streaming stored entries",
    ),
    "winston5": Application(
        "winston-mongodb", "winston-mongodb-5", "winston_logs.mjs",
        "as above, and following the log with a tailable cursor",
    ),
}
