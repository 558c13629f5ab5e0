"""Changes MongoDB's catalog at exact steps of a dump, which lists it before and after it takes a snapshot."""

import itertools
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from pymongo.database import Database

import harness
from harness import Server
from proxy import Observer, Proxy

# Steps of the dump in their order, each with the change that precedes it.
Script = list[tuple[str, Callable[[], object]]]


def _write_out(shop: Database[Any], number: int) -> None:
    shop.input.insert_one({"_id": number})
    shop.input.aggregate([{"$out": "orders"}])


def _recreate(shop: Database[Any], number: int) -> None:
    shop.orders.drop()
    shop.orders.insert_one({"_id": number})


def _rename_and_return(shop: Database[Any], number: int) -> None:
    shop.orders.insert_one({"_id": number})
    shop.orders.rename("away")
    shop.away.rename("orders")
    shop.create_collection(f"new{number}")


def _copy_back(shop: Database[Any]) -> None:
    shop.away.aggregate([{"$out": "orders"}])
    shop.away.drop()


def _following(script: Script) -> Observer:
    def observe(step: str, _: Server) -> bool:
        if script and script[0][0] == step:
            script.pop(0)[1]()
        return True

    return observe


def check(run: Callable[..., str], source: Server, target: Server, directory: Path) -> None:
    """`run` takes the expected exit code and the arguments of `cstore`."""
    proxy, port = Proxy(), harness.free_port()
    proxy.listen(port, source)
    dumps = (directory / str(number) for number in itertools.count())
    directory.mkdir()
    with source.client() as theirs, target.client() as ours:

        def transfer(script: Script, dump_flag: str, *restore_flags: str) -> str:
            """Returns the messages of the dump."""
            for client in theirs, ours:
                client.drop_database("shop")
            # MongoDB before 8.0 reads a capped collection outside the snapshot, so the dump needs the oplog.
            theirs.shop.create_collection("capped", capped=True, size=4096).insert_one({})
            theirs.shop.anchor.insert_one({})
            theirs.shop.orders.insert_one({"_id": 0})
            proxy.observer, dump = _following(script), next(dumps)
            messages = run(0, "dump", "--uri", f"mongodb://127.0.0.1:{port}/?directConnection=true", "--out", dump, dump_flag)
            run(0, "restore", "--uri", target.uri, "--from", dump, *restore_flags)
            assert sorted(ours.shop.orders.distinct("_id")) == sorted(theirs.shop.orders.distinct("_id"))
            assert not script
            return messages

        shop = theirs.shop
        # The dump accepts differing listings from its 20th attempt on.
        for change, count in itertools.product([_write_out, _recreate, _rename_and_return], [6, 21]):
            script: Script = [("before listDatabases", partial(change, shop, number + 1)) for number in range(count)]
            messages = transfer(script, "--oplog", "--oplogReplay")
            assert ("kept being created or dropped" in messages) == (count > 20), messages
        script = [("before find", shop.orders.drop), ("before listCollections", partial(shop.create_collection, "orders"))]
        messages = transfer(script * 20, "--db=shop")
        assert "shop.orders was replaced" in messages and "was renamed" not in messages, messages
        away, back = partial(shop.orders.rename, "away"), partial(shop.away.rename, "orders")
        transfer([("before find", away), ("before listCollections", partial(_copy_back, shop))] * 4, "--db=shop")
        transfer([("before find", away), ("before listCollections", back)], "--db=shop")


def check_end_of_out(run: Callable[..., str], source: Server, target: Server, dump: Path) -> None:
    """A `$out` ends after its target was read, and before its scratch collection is. The snapshot suffices, so the dump goes on."""
    proxy, port = Proxy(), harness.free_port()
    proxy.listen(port, source)
    with source.client() as theirs, target.client() as ours, ThreadPoolExecutor(1) as pool:
        for client in theirs, ours:
            client.drop_database("shop")
        shop = theirs.shop
        # The largest collection is read first, after admin.system.version.
        shop.orders.insert_one({"_id": "old", "padding": "x" * 100_000})
        shop.input.insert_one({"_id": "new"})
        pause = partial(theirs.admin.command, "configureFailPoint", "hangWhileBuildingDocumentSourceOutBatch")
        pause(mode="alwaysOn")
        try:
            out = pool.submit(shop.input.aggregate, [{"$out": "orders"}])
            harness.wait_for("the scratch collection", lambda: len(shop.list_collection_names()) == 3)
            steps = ["before listDatabases", "before listDatabases", "before collStats", "after find", "after find"]
            script: Script = [(step, lambda: None) for step in steps]
            script.append(("before find", lambda: (pause(mode="off"), out.result())))
            proxy.observer = _following(script)
            messages = run(0, "dump", "--uri", f"mongodb://127.0.0.1:{port}/?directConnection=true", "--out", dump, "--oplog", "-j1")
        finally:
            pause(mode="off")
        assert not script and "was renamed" not in messages, messages
        run(0, "restore", "--uri", target.uri, "--from", dump, "--oplogReplay")
        assert ours.shop.orders.distinct("_id") == ["old"]
