"""Three members of cstore, etcd or MongoDB behind one interface, with default timeouts and writes that a majority has synced."""

import json
import os
import socket
from abc import ABC, abstractmethod
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import pymongo
from pymongo.errors import PyMongoError

from harness import Argument, Client, Document, Server, initiate, wait_for
from injection import HOSTS, Machines

REQUEST_ERRORS = (PyMongoError, HTTPException, OSError)
TIMEOUT_SECONDS = 2
LONG_TIMEOUT_SECONDS = 30
PORT, PEER_PORT = 7_000, 7_001


class System(ABC):
    def __init__(self, stack: ExitStack, machines: Machines, program: Path, directory: Path) -> None:
        self.stack, self.machines, self.program, self.directory = stack, machines, program, directory
        self.members: list[Server] = []
        self.leader = 0

    def spawn(self, data_flag: str, *flags: Argument, command: tuple[str, ...] = ()) -> Server:
        member = len(self.members)
        data = self.directory / str(member)
        data.mkdir(0o700)
        server = self.machines.start(member, [self.program, *command, data_flag, data, *flags], data.with_suffix(".log"), PORT)
        self.members.append(self.stack.enter_context(server))
        return server

    @abstractmethod
    def start(self, has_small_cache: bool) -> None:
        """Returns when there are a leader and three voters."""

    @abstractmethod
    def leadership(self, member: int) -> tuple[int, int | None]:
        """The term and its leader, according to one member."""

    @abstractmethod
    def load(self, batches: list[range], value_bytes: int) -> None:
        """Fills these keys with random bytes, in the data files."""

    @abstractmethod
    def write(self, key: int, value: bytes) -> None: ...

    @abstractmethod
    def read(self, keys: range) -> dict[int, bytes]: ...

    @abstractmethod
    def update_many(self, keys: range) -> None: ...

    @abstractmethod
    def heavy_query(self) -> None: ...


class ReplicaSet(System):
    def connect(self) -> None:
        for member in self.members[1:]:
            member.wait_until("secondary")
        self.members[0].wait_for_voters(len(HOSTS))
        self.direct = [self.stack.enter_context(member.client(timeoutMS=LONG_TIMEOUT_SECONDS * 1000)) for member in self.members]
        addresses = [member.address for member in self.members]
        client = Client(addresses, w="majority", readConcernLevel="majority", timeoutMS=LONG_TIMEOUT_SECONDS * 1000, maxPoolSize=0)
        self.collection = self.stack.enter_context(client).bench.values

    def leadership(self, member: int) -> tuple[int, int | None]:
        admin = self.direct[member].admin
        primary = admin.command("hello").get("primary")
        return admin.command("replSetGetStatus")["term"], HOSTS.index(primary.split(":")[0]) if primary else None

    def load(self, batches: list[range], value_bytes: int) -> None:
        everywhere = self.collection.with_options(write_concern=pymongo.WriteConcern(len(HOSTS)))
        for keys in batches:
            everywhere.insert_many({"_id": key, "value": os.urandom(value_bytes)} for key in keys)
        for client in self.direct:
            client.admin.command("fsync")

    def write(self, key: int, value: bytes) -> None:
        with pymongo.timeout(TIMEOUT_SECONDS):
            self.collection.update_one({"_id": key}, {"$set": {"value": value}}, upsert=True)

    def read(self, keys: range) -> dict[int, bytes]:
        return {found["_id"]: found["value"] for found in self.collection.find(_within(keys))}

    def update_many(self, keys: range) -> None:
        self.collection.update_many(_within(keys), {"$inc": {"count": 1}})

    def heavy_query(self) -> None:
        numbers = {"$range": ["$_id", {"$add": ["$_id", 1_000]}]}
        total = {"$reduce": {"input": numbers, "initialValue": 0, "in": {"$add": ["$$value", "$$this"]}}}
        self.collection.aggregate([{"$group": {"_id": None, "largest": {"$max": total}}}]).next()


class Cstore(ReplicaSet):
    def start(self, has_small_cache: bool) -> None:
        for host in HOSTS:
            flags = ["--insecure", f"--listen={host}:{PORT}", f"--peer-listen={host}:{PEER_PORT}"]
            flags += [f"--join={HOSTS[0]}:{PEER_PORT}"] if self.members else []
            flags += ["--cache-mib=1"] if has_small_cache else []
            server = self.spawn("--data-dir", *flags, command=("serve",))
            # The driver would wait half a second after a refused connection.
            server.wait_for("the client port", lambda: _is_listening(host))
        self.connect()


class MongoDB(ReplicaSet):
    def start(self, has_small_cache: bool) -> None:
        cache = ["--wiredTigerEngineConfigString=cache_size=16M"] if has_small_cache else []
        for host in HOSTS:
            self.spawn("--dbpath", f"--bind_ip={host}", f"--port={PORT}", "--nounixsocket", "--replSet=rs", *cache)
        initiate(*self.members)
        # The first election would otherwise wait for the election timeout.
        with self.members[0].client() as client:
            wait_for("an election", lambda: client.admin.command("replSetStepUp"), poll_seconds=0.2, ignore=PyMongoError)
        self.connect()


class Etcd(System):
    """Uses the JSON gateway of the leader."""

    def start(self, has_small_cache: bool) -> None:
        peers = ",".join(f"{host}=http://{host}:{PEER_PORT}" for host in HOSTS)
        for host in HOSTS:
            flags = [f"--{flag}-client-urls=http://{host}:{PORT}" for flag in ("listen", "advertise")]
            flags += [f"--{flag}-peer-urls=http://{host}:{PEER_PORT}" for flag in ("listen", "initial-advertise")]
            # Without compaction, a long overload would exceed the storage quota.
            self.spawn("--data-dir", f"--name={host}", f"--initial-cluster={peers}", "--auto-compaction-retention=1m", *flags)
        for member, server in enumerate(self.members):
            server.wait_for("a leader", lambda: self._status(member).get("leader"), ignore=REQUEST_ERRORS)
        self.ids = {self._status(member)["header"]["member_id"]: member for member in range(len(HOSTS))}

    def leadership(self, member: int) -> tuple[int, int | None]:
        status = self._status(member)
        return int(status["raftTerm"]), self.ids.get(status.get("leader"))

    def load(self, batches: list[range], value_bytes: int) -> None:
        for keys in batches:
            _post(self.leader, "kv/txn", {"success": [{"requestPut": _put(key, os.urandom(value_bytes))} for key in keys]})

    def write(self, key: int, value: bytes) -> None:
        _post(self.leader, "kv/put", _put(key, value), TIMEOUT_SECONDS)

    def read(self, keys: range) -> dict[int, bytes]:
        reply = _post(self.leader, "kv/range", {"key": _key(keys.start), "range_end": _key(keys.stop)})
        return {int(b64decode(pair["key"])): b64decode(pair["value"]) for pair in reply.get("kvs", [])}

    def update_many(self, keys: range) -> None:
        self.load([keys], 8)

    def heavy_query(self) -> None:
        everything = {"key": "AA==", "range_end": "AA==", "sort_target": "VALUE", "sort_order": "DESCEND", "limit": 1}
        _post(self.leader, "kv/txn", {"success": [{"requestRange": everything}] * 50})

    def _status(self, member: int) -> Document:
        return _post(member, "maintenance/status", {})


SYSTEMS: dict[str, Callable[[ExitStack, Machines, Path, Path], System]] = {"cstore": Cstore, "etcd": Etcd, "mongodb": MongoDB}


def _is_listening(host: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, PORT)) == 0


def _within(keys: range) -> Document:
    return {"_id": {"$gte": keys.start, "$lt": keys.stop}}


def _key(key: int) -> str:
    return b64encode(b"%010d" % key).decode()


def _put(key: int, value: bytes) -> Document:
    return {"key": _key(key), "value": b64encode(value).decode()}


def _post(member: int, path: str, request: Document, timeout_seconds: float = LONG_TIMEOUT_SECONDS) -> Document:
    with closing(HTTPConnection(HOSTS[member], PORT, timeout=timeout_seconds)) as connection:
        connection.request("POST", f"/v3/{path}", json.dumps(request).encode())
        response = connection.getresponse()
        if response.status != 200:
            raise HTTPException(response.read())
        reply: Document = json.load(response)
        return reply
