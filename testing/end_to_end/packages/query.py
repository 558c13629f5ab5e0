"""Runs a query and a transaction on an empty replica set. Usage: query.py URI"""

import sys
from typing import Any

from pymongo import MongoClient


def exercise(uri: str, members: int) -> None:
    with MongoClient[dict[str, Any]](uri) as client:
        assert len(client.admin.command("hello")["hosts"]) == members
        # The fixed IDs collide if two callers were given the same replica set.
        items = client.shop.items
        items.insert_many([{"_id": "pen", "price": 2}, {"_id": "book", "price": 12}])
        with client.start_session() as session, session.start_transaction():
            items.update_one({"_id": "pen"}, {"$set": {"price": 20}}, session=session)
            assert items.distinct("_id", {"price": {"$gt": 10}}) == ["book"]
        assert items.count_documents({"price": {"$gt": 10}}) == 2


if __name__ == "__main__":
    exercise(sys.argv[1], members=1)
