"""The two servers. Each is a replica set of one member that requires a login, with one user for each built-in role."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import bson
from bson import CodecOptions
from bson.raw_bson import RawBSONDocument

import harness
from harness import Client, Document

# The database on which the users have their database roles. All users are defined in `admin`, and are named after their role.
DATABASE = "shop"
PASSWORD = "secret"
DATABASE_ROLES = ("read", "readWrite", "dbAdmin", "dbOwner", "userAdmin")
ADMIN_ROLES = (
    "readAnyDatabase", "readWriteAnyDatabase", "dbAdminAnyDatabase", "userAdminAnyDatabase",
    "backup", "restore", "clusterAdmin", "clusterManager", "clusterMonitor", "hostManager",
)  # fmt: skip
ROLES = ("root", *DATABASE_ROLES, *ADMIN_ROLES)
INTERNAL = ("admin", "config", "local")
_RAW = CodecOptions(RawBSONDocument)
_MONGOD_FLAGS = ("--wiredTigerCacheSizeGB=0.25", "--setParameter=diagnosticDataCollectionEnabled=false")


@dataclass(frozen=True)
class Server:
    name: str
    address: str
    # Logged in as root.
    client: Client

    def uri(self, role: str = "root", options: str = "", database: str = "") -> str:
        return f"mongodb://{role}:{PASSWORD}@{self.address}/{database}?authSource=admin{'&' if options else ''}{options}"

    def databases(self) -> list[str]:
        return sorted(set(self.client.list_database_names()).difference(INTERNAL))

    def wait_for_tools(self) -> None:
        """MongoDB's tools can exit on an error while the server still executes their last write."""
        stages: list[Document] = [
            {"$currentOp": {"allUsers": True, "idleConnections": True}},
            {"$match": {"appName": {"$in": ["mongoimport", "mongorestore"]}}},
        ]
        harness.wait_for("the end of the tools' connections", lambda: not list(self.client.admin.aggregate(stages)))

    def reset(self) -> None:
        for database in self.databases():
            self.client.drop_database(database)

    def documents(self, database: str, collection: str) -> list[bytes]:
        """The stored bytes, in natural order."""
        return [bson.encode(it) for it in self.client[database].get_collection(collection, _RAW).find()]

    def contents(self) -> Document:
        """The type, options, indexes and sorted documents of every collection outside the internal databases."""
        found: Document = {}
        for database in self.databases():
            for row in self.client[database].list_collections():
                name = row["name"]
                if name == "system.views" or name.startswith("system.buckets."):
                    continue
                found[f"{database}.{name} options"] = (row["type"], row["options"])
                if row["type"] != "view":
                    found[f"{database}.{name} indexes"] = {it["name"]: dict(it) for it in self.client[database][name].list_indexes()}
                    found[f"{database}.{name} documents"] = sorted(self.documents(database, name))
        return found


@contextmanager
def serving(name: str, mongod: Path, directory: Path) -> Iterator[Server]:
    """`mongod` is MongoDB's server, or a link of that name to cstore."""
    flags = (f"--keyFile={harness.key_file(directory)}", *(_MONGOD_FLAGS if name == "mongod" else ()))
    with harness.mongod(mongod, directory / name, *flags) as process:
        harness.initiate(process)
        process.wait_until()
        with process.client() as anonymous:
            anonymous.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
        with process.client(username="root", password=PASSWORD) as client:
            for role in ROLES[1:]:
                granted = {"role": role, "db": DATABASE if role in DATABASE_ROLES else "admin"}
                client.admin.command("createUser", role, pwd=PASSWORD, roles=[granted])
            yield Server(name, process.address, client)
