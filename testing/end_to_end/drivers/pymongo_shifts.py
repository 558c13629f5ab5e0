"""Doctors leave their shifts while leader after leader is killed -9 (`cstore dev --restart` brings them back).

python pymongo_shifts.py URI [SECONDS]. Each shift has two doctors. One may leave if the other stays: a transaction reads both and
changes one, so two that leave at the same moment write to different documents. As if they had run one after the other (readConcern
"linearizable") no shift is ever empty; with snapshots alone some are, which is counted to see that the test can fail. Ends with
`N passed, 0 failed`.
"""

import random
import sys

import pymongo
from pymongo.read_concern import ReadConcern

from pymongo_transfers import Worker, work_through_kills

SHIFTS = 4
DOCTORS = ("ann", "bob")
WORKERS = 8


class Doctor(Worker):
    """Leaves a shift, or comes back to one that has a single doctor."""

    def __init__(self, number, client, concern):
        super().__init__()
        self.client, self.random = client, random.Random(number)
        self.concern = ReadConcern(concern)
        self.changes, self.empty = 0, 0

    def step(self):
        shift, doctor = self.random.randrange(SHIFTS), self.random.choice(DOCTORS)
        with self.client.start_session() as session:
            on_duty = session.with_transaction(lambda session: self.change(shift, doctor, session), read_concern=self.concern)
        self.changes += 1
        self.empty += on_duty == 0

    def change(self, shift, doctor, session):
        duties = self.client.hospital.duties
        on_duty = [duty["doctor"] for duty in duties.find({"shift": shift, "on_duty": True}, session=session)]
        if len(on_duty) == len(DOCTORS):
            duties.update_one({"_id": f"{shift}-{doctor}"}, {"$set": {"on_duty": False}}, session=session)
        else:
            for missing in set(DOCTORS) - set(on_duty):
                duties.update_one({"_id": f"{shift}-{missing}"}, {"$set": {"on_duty": True}}, session=session)
        return len(on_duty)


def empty_shifts(client, concern, seconds):
    """How many transactions found a shift that nobody was on, and how many there were."""
    client.drop_database("hospital")
    client.hospital.duties.insert_many(
        {"_id": f"{shift}-{doctor}", "shift": shift, "doctor": doctor, "on_duty": True} for shift in range(SHIFTS) for doctor in DOCTORS
    )
    doctors = [Doctor(number, client, concern) for number in range(WORKERS)]
    done = lambda: sum(doctor.changes for doctor in doctors)
    kills = work_through_kills(client, doctors, done, seconds)
    empty = sum(doctor.empty for doctor in doctors)
    print(f"{concern}: {done()} changes through {kills} kills; {empty} found nobody on duty")
    return empty


def main():
    uri, seconds = sys.argv[1], float(sys.argv[2]) if len(sys.argv) > 2 else 10
    client = pymongo.MongoClient(uri)
    empty_shifts(client, "snapshot", seconds / 2)
    assert empty_shifts(client, "linearizable", seconds) == 0, "strict transactions left a shift without a doctor"
    client.drop_database("hospital")
    print("1 passed, 0 failed")


if __name__ == "__main__":
    main()
