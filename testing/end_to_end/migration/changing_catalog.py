"""Changes MongoDB's catalog at exact steps of a dump, which lists it before and after it takes a snapshot."""

import itertools
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pymongo.database import Database

import harness
from harness import Server
from proxy import Observer, Proxy

Change = Callable[[Database[Any], int], None]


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


def _before_listings(shop: Database[Any], change: Change, count: int) -> Observer:
    numbers = iter(range(1, count + 1))

    def observe(step: str, _: Server) -> bool:
        if step == "before listDatabases" and (number := next(numbers, None)):
            change(shop, number)
        return True

    return observe


def _away_from_the_snapshot(shop: Database[Any], renames: list[tuple[str, str, str]]) -> Observer:
    def observe(step: str, _: Server) -> bool:
        if renames and renames[0][0] == step:
            old, new = renames.pop(0)[1:]
            shop[old].rename(new)
        return True

    return observe


def _absent_from_each_snapshot(shop: Database[Any]) -> Observer:
    is_taken = False

    def observe(step: str, _: Server) -> bool:
        nonlocal is_taken
        if step == "before find" and not is_taken:
            shop.orders.drop()
            is_taken = True
        elif step == "before listCollections" and is_taken:
            if "orders" not in shop.list_collection_names():
                shop.create_collection("orders")
            is_taken = False
        return True

    return observe


def check(run: Callable[..., str], source: Server, target: Server, directory: Path) -> None:
    """`run` takes the expected exit code and the arguments of `cstore`."""
    proxy, port = Proxy(), harness.free_port()
    proxy.listen(port, source)
    dumps = (directory / str(number) for number in itertools.count())
    directory.mkdir()
    with source.client() as theirs, target.client() as ours:

        def transfer(observer: Observer, dump_flag: str, *restore_flags: str) -> str:
            """Returns the messages of the dump."""
            for client in theirs, ours:
                client.drop_database("shop")
            # MongoDB before 8.0 reads a capped collection outside the snapshot, so the dump needs the oplog.
            theirs.shop.create_collection("capped", capped=True, size=4096).insert_one({})
            theirs.shop.anchor.insert_one({})
            theirs.shop.orders.insert_one({"_id": 0})
            proxy.observer, dump = observer, next(dumps)
            messages = run(0, "dump", "--uri", f"mongodb://127.0.0.1:{port}/?directConnection=true", "--out", dump, dump_flag)
            run(0, "restore", "--uri", target.uri, "--from", dump, *restore_flags)
            assert sorted(ours.shop.orders.distinct("_id")) == sorted(theirs.shop.orders.distinct("_id"))
            return messages

        # The dump makes 20 attempts to take a snapshot.
        for change, count in itertools.product([_write_out, _recreate, _rename_and_return], [6, 21]):
            messages = transfer(_before_listings(theirs.shop, change, count), "--oplog", "--oplogReplay")
            assert ("kept being created or dropped" in messages) == (count > 20), messages
        messages = transfer(_absent_from_each_snapshot(theirs.shop), "--db=shop")
        assert "shop.orders was replaced" in messages and "was renamed" not in messages, messages
        renames = [("before find", "orders", "away"), ("before listCollections", "away", "orders")]
        transfer(_away_from_the_snapshot(theirs.shop, renames), "--db=shop")
        assert not renames
