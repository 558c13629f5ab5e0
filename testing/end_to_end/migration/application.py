"""The data and accounts of a small application, in forms that every MongoDB from 4.2 accepts."""

import datetime
import random
import threading
from contextlib import suppress

import gridfs
from bson import Code
from pymongo.errors import PyMongoError

from harness import Client

DATABASES = ["shop", "media"]
# The database, name and password of each user.
ROOT = ("admin", "root", "the root's s3cret")
USERS = [ROOT, ("shop", "clerk", "pässword"), ("shop", "old", "only sha-1")]
ORDERS = 3000
# The target needs it for the stored function.
FEATURE_LEVEL = 11
_PICTURE = random.Random(1).randbytes(700_000)


def fill(client: Client) -> None:
    shop = client.shop
    shop.orders.insert_many({"_id": n, "number": n, "note": f"order {n} of red apples", "count": 0} for n in range(ORDERS))
    shop.orders.create_index([("note", "text")], weights={"note": 2}, background=True)
    shop.people.insert_many({"_id": n, "mail": f"{n}@example.com", "home": [n, n]} for n in range(20))
    shop.people.create_index("mail", unique=True, collation={"locale": "de", "strength": 2})
    shop.people.create_index([("home", "2dsphere")])
    shop.people.create_index("born", sparse=True, v=1)
    shop.create_collection("log", capped=True, size=1 << 20, max=50)
    for n in range(80):
        shop.log.insert_one({"_id": -n})
    shop.create_collection("checked", validator={"n": {"$gt": 0}})
    shop.checked.insert_one({"_id": 1, "n": -1}, bypass_document_validation=True)
    shop.sessions.create_index("seen", expireAfterSeconds=86_400)
    shop.sessions.insert_one({"_id": 1, "seen": datetime.datetime.now(datetime.UTC)})
    shop.command("create", "early", viewOn="orders", pipeline=[{"$match": {"number": {"$lt": 5}}}])
    shop["system.js"].insert_one({"_id": "twice", "value": Code("function (n) { return 2 * n; }")})
    gridfs.GridFS(client.media).put(_PICTURE, filename="picture")


def add_users(client: Client) -> None:
    privilege = {"resource": {"db": "shop", "collection": "orders"}, "actions": ["find"]}
    client.shop.command("createRole", "orders", privileges=[privilege], roles=[])
    for database, name, password in USERS:
        roles = ["root"] if name == "root" else ["orders"]
        mechanisms = ["SCRAM-SHA-1"] + ["SCRAM-SHA-256"] * (name != "old")
        client[database].command("createUser", name, pwd=password, roles=roles, mechanisms=mechanisms)


def assert_works(client: Client) -> None:
    """Checks what a comparison of the documents and the catalog does not."""
    assert client.shop.orders.count_documents({"$text": {"$search": "apple"}}) == client.shop.orders.count_documents({"note": {"$ne": None}})
    assert gridfs.GridFS(client.media).get_last_version("picture").read() == _PICTURE
    assert [it["_id"] for it in client.shop["system.js"].find()] == ["twice"]


class Writer(threading.Thread):
    """Changes orders and the capped log until the end of a `with` block."""

    def __init__(self, client: Client) -> None:
        super().__init__()
        self._client, self._stopped, self.rounds = client, threading.Event(), 0

    def __enter__(self) -> "Writer":
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self.join()

    def run(self) -> None:
        shop, choose = self._client.shop, random.Random(2)
        while not self._stopped.is_set():
            with suppress(PyMongoError):
                shop.orders.update_one({"_id": choose.randrange(ORDERS)}, {"$inc": {"count": 1}})
                added = shop.orders.insert_one({}).inserted_id
                if self.rounds % 2:
                    shop.orders.delete_one({"_id": added})
                if self.rounds % 20 == 0:
                    shop.log.insert_one({})
                self.rounds += 1
