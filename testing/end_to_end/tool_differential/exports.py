"""The families of mongoexport: formats and queries with each role, and the options of the connection string."""

from random import Random

import file_values
from case import Case, Trial
from harness import Document
from servers import DATABASE, PASSWORD, ROLES

_QUERIES = (
    "{}", '{"_id": {"$gte": 3}}', '{"a": {"$exists": true}}', '{"name": {"$regex": "^a", "$options": "i"}}', '{"b": {"$type": "date"}}',
    '{"a": {"$lt": {"$date": "2000-01-01T00:00:00Z"}}}', '{"_id": {"$in": [{"$numberLong": "1"}, 2.0]}}', '{"a": {"$wrong": 1}}', "{a: 1}",
)  # fmt: skip
_URI_OPTIONS = (
    "appName=nightly", "authMechanism=SCRAM-SHA-1", "compressors=zlib&zlibCompressionLevel=3", "connectTimeoutMS=20000",
    "directConnection=true", "heartbeatFrequencyMS=5000", "journal=true", "loadBalanced=false", "localThresholdMS=5", "maxIdleTimeMS=9000",
    "maxPoolSize=5", "maxConnecting=2", "minPoolSize=1", "readConcernLevel=majority", "readPreference=secondaryPreferred", "replicaSet=rs",
    "retryReads=false", "retryWrites=false", "serverMonitoringMode=poll", "serverSelectionTimeoutMS=20000", "socketTimeoutMS=60000",
    "timeoutMS=60000", "tls=false", "tlsInsecure=false", "waitQueueTimeoutMS=9000", "wTimeoutMS=20000", "unknown=1",
)  # fmt: skip
# The server rejects the write concerns with a tag, and with more members than it has.
_WRITE_CONCERNS = ("w=majority", "w=1", "w=3", "w=nowhere")


def exports(random: Random) -> Case:
    documents = file_values.documents(random)
    role = random.choice([*ROLES, *["root", "read", "backup"] * 15])
    names = ",".join(random.sample(["_id", *file_values.NAMES, "a.b", "b.0", "c.1.a", " b", "missing"], random.randint(1, 7)))
    if random.random() < 0.5:
        flags = [
            random.choice(["--type=csv", "--csv"]),
            *random.choice([["-f", names], ["-f", names, "--noHeaderLine"], ["--fieldFile=names"]]),
        ]
    else:
        flags = [
            it for it in ("--jsonArray", "--pretty", "--jsonFormat=canonical", f"--fields={names}") if random.random() < 0.35
        ]
    query = random.choice(_QUERIES)
    optional = [
        random.choice([f"--query={query}", "--queryFile=query"]),
        "--skip=2",
        f"--limit={random.randrange(9)}",
        "--assertExists",
    ]
    flags += [it for it in (*optional, "--out=new/out") if random.random() < 0.2]
    flags += [random.choice(["--sort={_id: 1}", '--sort={"_id": -1}']), "-c", random.choice(["c"] * 10 + ["view", "missing"])]

    def observe(trial: Trial) -> Document:
        database = trial.server.client[DATABASE]
        database.create_collection("c")
        if documents:
            database.c.insert_many(documents)
        if "view" in flags:
            database.create_collection("view", viewOn="c", pipeline=[{"$match": {"_id": {"$ne": 1}}}])
        (trial.directory / "names").write_text(names.replace(",", "\n") + "\n")
        (trial.directory / "query").write_text(query)
        done = trial.run("mongoexport", "--uri", trial.server.uri(role), "-d", DATABASE, *flags)
        # A failed export of ours leaves no file, and one of MongoDB's an incomplete one.
        output = (trial.directory / "new/out").read_bytes() if "--out=new/out" in flags and not done.returncode else b""
        return {"exit code": done.returncode, "output": done.stdout.split(b"\n"), "file": output.split(b"\n")}

    return Case(f"{role}: {len(documents)} documents", observe, frozenset([role, *flags]))


def connections(random: Random) -> Case:
    """Imports and exports one document through the same connection string, or the equivalent flags."""
    options = "&".join(random.sample(_URI_OPTIONS, random.randrange(6)) + random.sample(_WRITE_CONCERNS, random.randrange(2)))
    form, role = random.randrange(5), random.choice(["root", "readWrite", "read", "nobody"])

    def observe(trial: Trial) -> Document:
        server, login = trial.server, ["-u", role, "-p", PASSWORD]
        arguments = [
            ["--uri", server.uri(role, options, DATABASE)],
            [server.uri(role, options), "-d", DATABASE],
            [f"mongodb://{server.address}/{DATABASE}?authSource=admin&{options}".rstrip("&"), *login],
            [f"--host=rs/{server.address}", *login, "--authenticationDatabase=admin", "-d", DATABASE],
            ["--config=config", "-d", DATABASE],
        ][form]
        (trial.directory / "config").write_text(f"uri: {server.uri(role, options)}\n")
        imported = trial.run("mongoimport", *arguments, "-c", "c", feed=b'{"_id": 1}')
        # After an unmet write concern, a majority read on MongoDB would race with the replication of the import.
        server.client[DATABASE].command("insert", "barrier", documents=[{}], writeConcern={"w": "majority"})
        exported = trial.run("mongoexport", *arguments, "-c", "c")
        return {"exit codes": (imported.returncode, exported.returncode), "output": exported.stdout}

    return Case(options, observe, frozenset(options.split("&")))
