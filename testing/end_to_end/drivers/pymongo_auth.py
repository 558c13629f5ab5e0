"""pymongo as a user who has to log in: python pymongo_auth.py URI, where URI names nobody and PASSWORD is in the environment.

Makes the first user, `root`, over loopback, and `daily`, who may do what the daily scripts do. Then does the same by both
mechanisms, and by SCRAM-SHA-1 alone for a user who has no other: what his role lets him, what it does not, a changed password,
and the death of the leader. Ends with `N passed, 0 failed`, or with the traceback of the first difference.
"""

import os
import signal
import sys
import threading
import time

import harness
import pymongo
from pymongo.errors import OperationFailure

URI = sys.argv[1]
PASSWORD = os.environ["PASSWORD"]
PATIENCE_S = 60
# Name, mechanisms the user has, mechanism the client asks for: none lets the two agree.
USERS = [
    ("modern", ["SCRAM-SHA-1", "SCRAM-SHA-256"], "SCRAM-SHA-256"),
    ("agreed", ["SCRAM-SHA-1", "SCRAM-SHA-256"], None),
    ("old", ["SCRAM-SHA-1"], "SCRAM-SHA-1"),
]


def connect(user, password, database, mechanism=None):
    more = {"authMechanism": mechanism} if mechanism else {}
    return pymongo.MongoClient(URI, username=user, password=password, authSource=database, **more)


def code(call):
    try:
        call()
    except OperationFailure as error:
        return error.code
    raise AssertionError("nothing was refused")


def make_first_user():
    with pymongo.MongoClient(URI) as nobody:
        assert code(lambda: nobody.shop.things.find_one()) == 13
        assert code(lambda: nobody.shop.command("createUser", "eve", pwd=PASSWORD, roles=[])) == 13
        nobody.admin.command("createUser", "root", pwd=PASSWORD, roles=["root"])
        # Once there is somebody, nobody makes another.
        assert code(lambda: nobody.admin.command("createUser", "eve", pwd=PASSWORD, roles=["root"])) == 13


def make_daily_user(root):
    """Who may do what the daily scripts do, and nothing else."""
    names = ["daily", "daily_ledger", "daily_node", "daily_node_ledger"]
    roles = [{"role": role, "db": name} for name in names for role in ("readWrite", "dbAdmin")]
    root.admin.command("createUser", "daily", pwd=PASSWORD, roles=[*roles, "clusterMonitor"])


def works(client):
    things = client.shop.things
    things.drop()
    things.insert_many([{"_id": n, "n": n % 10} for n in range(1000)])
    things.create_index("n")
    assert things.update_many({"n": 3}, {"$set": {"odd": True}}).modified_count == 100
    assert things.delete_one({"_id": 999}).deleted_count == 1
    assert list(things.aggregate([{"$match": {"odd": True}}, {"$count": "n"}])) == [{"n": 100}]
    # Every batch is asked for anew, on whatever connection is free.
    assert [each["_id"] for each in things.find(batch_size=100).sort("_id", 1)] == list(range(999))
    assert client.list_database_names() == ["shop"], "one sees what one may read"


def is_refused(client):
    assert code(lambda: client.other.things.find_one()) == 13
    assert code(lambda: client.other.things.insert_one({})) == 13
    assert code(lambda: client.shop.things.aggregate([{"$out": {"db": "other", "coll": "things"}}])) == 13
    assert code(lambda: client.shop.command("createUser", "eve", pwd=PASSWORD, roles=[])) == 13
    assert code(lambda: client.admin["system.users"].find_one()) == 13
    assert code(lambda: client.admin.command("serverStatus")) == 13


def runs_transactions(client):
    things = client.shop.things
    with client.start_session() as session:
        with session.start_transaction():
            things.update_one({"_id": 1}, {"$set": {"paid": True}}, session=session)
            things.insert_one({"_id": "receipt"}, session=session)
            assert things.find_one({"_id": "receipt"}) is None
        assert things.find_one({"_id": 1})["paid"] and things.find_one({"_id": "receipt"})
        session.start_transaction()
        assert code(lambda: client.other.things.insert_one({}, session=session)) == 13
        session.abort_transaction()


def watches(client):
    with client.shop.things.watch() as stream:
        client.shop.things.insert_one({"_id": "seen"})
        assert next(stream)["documentKey"] == {"_id": "seen"}


def changes_password(root, user, mechanisms, mechanism):
    new = PASSWORD + "2"
    root.shop.command("updateUser", user, pwd=new, mechanisms=mechanisms)
    with connect(user, PASSWORD, "shop", mechanism) as late:
        assert code(lambda: late.shop.things.find_one()) == 18
    return connect(user, new, "shop", mechanism)


def outlives_the_leader(root, client):
    """Writes go on, one after another, while the leader is killed: none fails, none is lost."""
    status = root.admin.command("cstoreStatus")["members"]
    leader = next(member for member in status if member["role"] == "leader")
    done, stopping, errors = [], threading.Event(), []

    def write():
        try:
            while not stopping.is_set():
                client.shop.written.insert_one({"_id": len(done)})
                done.append(time.monotonic())
        except Exception as error:  # whatever it is, it reached the application
            errors.append(error)

    def wait_for(condition):
        harness.wait_for("a write", lambda: condition() or errors, PATIENCE_S)

    client.shop.written.drop()
    writer = threading.Thread(target=write)
    writer.start()
    wait_for(lambda: len(done) > 10)
    os.kill(leader["pid"], signal.SIGKILL)
    killed = len(done)
    wait_for(lambda: len(done) > killed + 50)
    stopping.set()
    writer.join()
    assert not errors, errors
    assert client.shop.written.count_documents({}) == len(done)


def main():
    make_first_user()
    root = connect("root", PASSWORD, "admin")
    make_daily_user(root)
    for user, mechanisms, mechanism in USERS:
        root.shop.command("createUser", user, pwd=PASSWORD, roles=["readWrite"], mechanisms=mechanisms)
        client = connect(user, PASSWORD, "shop", mechanism)
        works(client)
        is_refused(client)
        runs_transactions(client)
        watches(client)
        client.close()
        client = changes_password(root, user, mechanisms, mechanism)
        outlives_the_leader(root, client)
        client.close()
        print("ok", user, mechanism or "as agreed")
    with connect("old", PASSWORD + "2", "shop", "SCRAM-SHA-256") as wrong:
        assert code(lambda: wrong.shop.things.find_one()) == 18
    print(f"{len(USERS)} passed, 0 failed")


if __name__ == "__main__":
    main()
