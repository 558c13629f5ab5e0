"""Runs the requests of three_drivers.py with PyMongo. Usage: python client.py URI"""

import sys
import threading

from harness import Client
from pymongo import MongoClient
from pymongo.errors import PyMongoError
from pymongo.read_concern import ReadConcern


def main() -> None:
    client: Client = MongoClient(sys.argv[1])
    registers = client.history.get_collection("registers", read_concern=ReadConcern("linearizable"))
    output = threading.Lock()

    def run(verb: str, key: int, *values: int) -> object:
        if verb == "read":
            return next(registers.find({"_id": key}))["value"]
        if verb == "list":
            return " ".join(map(str, client.history.inserts.distinct("_id")))
        if verb == "insert":
            client.history.inserts.insert_one({"_id": key})
            return "ok"
        expected = {"value": values[0]} if verb == "swap" else {}
        matched = registers.update_one({"_id": key, **expected}, {"$set": {"value": values[-1]}}).matched_count == 1
        return "ok" if matched and verb == "write" else str(matched).lower()

    def answer(session: str, verb: str, *numbers: str) -> None:
        try:
            reply = run(verb, *map(int, numbers))
        except PyMongoError as error:
            reply = f"error {' '.join(repr(error).split())}"
        with output:
            print(session, reply, flush=True)

    for line in sys.stdin:
        threading.Thread(target=answer, args=line.split()).start()


if __name__ == "__main__":
    main()
