"""For each way of freeing space, the data that it removes. Each has a database of its own."""

from random import Random

from harness import Client
from plan import KIB, MIB, Remedy
from workloads import documents


def prepare(remedy: Remedy, client: Client, random: Random, size: int) -> None:
    database = client[remedy.value]
    database.command({"create": "data", **({"capped": True, "size": 2 * size} if remedy is Remedy.SMALLER_CAP else {})})
    for _ in range(0, size, 2 * MIB):
        database.data.insert_many({"at": it["at"], "body": it["body"]} for it in documents(random, min(size, 2 * MIB)))
    if remedy is Remedy.DROP_SEARCH_INDEX:
        database.data.create_search_index({"definition": {"mappings": {"dynamic": True}}})
    elif remedy in (Remedy.DROP_INDEX, Remedy.SHORTER_TTL):
        database.data.create_index("at", expireAfterSeconds=86_400)


def apply(remedy: Remedy, client: Client) -> bool:
    """Returns whether it has taken effect. Can be repeated."""
    database = client[remedy.value]
    match remedy:
        case Remedy.DROP_SEARCH_INDEX:
            for index in database.data.list_search_indexes():
                database.data.drop_search_index(index["name"])
            return not list(database.data.list_search_indexes())
        case Remedy.DROP_INDEX:
            database.data.drop_indexes()
            return len(database.data.index_information()) == 1
        case Remedy.DROP:
            database.data.drop()
        case Remedy.DROP_DATABASE:
            client.drop_database(database)
        case Remedy.DELETE:
            database.data.delete_many({})
        case Remedy.SHORTER_TTL:
            database.command("collMod", "data", index={"name": "at_1", "expireAfterSeconds": 1})
        case Remedy.SMALLER_CAP:
            database.command("collMod", "data", cappedSize=4 * KIB)
            # Only the next insert evicts documents.
            return bool(database.data.options()["size"] == 4 * KIB)
    return database.data.find_one() is None
