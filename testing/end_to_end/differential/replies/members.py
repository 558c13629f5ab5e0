"""Compares the fields of a primary's and a secondary's replies, in a replica set whose third member is down."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import harness
import servers
from replies.fields import Tally
from servers import Server

NAME = "members"


def _states(server: Server) -> list[str]:
    try:
        return [it["stateStr"] for it in server.run({"replSetGetStatus": 1}, "admin").get("members", [])]
    except ConnectionError:
        # cstore closes its connections when it joins a replica set.
        server.reconnect()
        return []


@contextmanager
def _replica_set(program: str, directory: Path) -> Iterator[list[Server]]:
    """The primary and the secondary."""
    with ExitStack() as stack:
        hosts, members = zip(*(stack.enter_context(servers.member(program, directory / str(n))) for n in range(2)))

        def wait_for(*states: str) -> None:
            harness.wait_for(f"{states} in {program}", lambda: all(_states(it) == list(states) for it in members))

        with servers.member(program, directory / "2") as (last, _):
            config = [{"_id": n, "host": host, "priority": int(n == 0)} for n, host in enumerate([*hosts, last])]
            settings = {"electionTimeoutMillis": 3000, "heartbeatIntervalMillis": 500}
            members[0].require({"replSetInitiate": {"_id": "rs", "members": config, "settings": settings}}, "admin")
            wait_for("PRIMARY", "SECONDARY", "SECONDARY")
            harness.wait_for(f"a writable primary in {program}", lambda: members[0].run({"hello": 1})["isWritablePrimary"])
            members[0].require({"insert": "c", "documents": [{}], "writeConcern": {"w": 3}})
        wait_for("PRIMARY", "SECONDARY", "(not reachable/healthy)")
        yield list(members)


def compare(mongod: str, cstore: str, directory: Path) -> bool:
    """Prints every difference that is not listed. Returns whether there was none."""
    theirs, ours = directory / "their_members", directory / "our_members"
    theirs.mkdir()
    ours.mkdir()
    tally = Tally()
    with _replica_set(mongod, theirs) as their_members, _replica_set(servers.as_mongod(cstore, ours), ours) as our_members:
        for role, their_member, our_member in zip(("primary", "secondary"), their_members, our_members):
            tally.check_member(role, their_member, our_member)
    return tally.finish(NAME)
