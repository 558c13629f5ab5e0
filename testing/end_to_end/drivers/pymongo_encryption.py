"""Explicit client-side field level encryption with pymongocrypt and local master keys.

python pymongo_encryption.py URI. Ends with `N passed, 0 failed`. MongoDB passes all but the last check.
"""

import os
import sys
from collections.abc import Callable
from datetime import datetime
from typing import Any

from bson import Binary, Decimal128, Int64, ObjectId
from bson.binary import UuidRepresentation
from bson.codec_options import CodecOptions
from pymongo import MongoClient
from pymongo.encryption import ClientEncryption
from pymongo.encryption_options import AutoEncryptionOpts
from pymongo.errors import DuplicateKeyError, EncryptionError, OperationFailure, PyMongoError

Document = dict[str, Any]

DATABASE = "encryption"
VAULT = f"{DATABASE}.vault"
DETERMINISTIC = "AEAD_AES_256_CBC_HMAC_SHA_512-Deterministic"
RANDOM = "AEAD_AES_256_CBC_HMAC_SHA_512-Random"
ENCRYPTED_SUBTYPE = 6
OLD_MASTER = {"local:old": {"key": os.urandom(96)}}
NEW_MASTER = {"local:new": {"key": os.urandom(96)}}
NOTES = ["नमस्ते", 1.5, Int64(7), Decimal128("1.50"), True, datetime(2020, 1, 2), ObjectId(), b"\0", [1, "a"], {"a": {"b": 1}}]


def error_of(action: Callable[[], object]) -> PyMongoError:
    try:
        action()
    except PyMongoError as error:
        return error
    raise AssertionError("the operation succeeded")


class Clinic:
    """Patients with a deterministically encrypted `ssn` and a randomly encrypted `note`."""

    def __init__(self, uri: str) -> None:
        self.uri = uri
        self.client: MongoClient[Document] = MongoClient(uri)
        self.client.drop_database(DATABASE)
        self.database = self.client[DATABASE]
        self.patients = self.database.patients
        self.database.vault.create_index("keyAltNames", unique=True, partialFilterExpression={"keyAltNames": {"$exists": True}})
        self.keys = self.encryption(OLD_MASTER | NEW_MASTER)
        self.key = self.keys.create_data_key("local:old", key_alt_names=["patients"])
        self.plain = [{"_id": at, "ssn": f"ssn-{at}", "note": note} for at, note in enumerate(NOTES)]
        self.patients.insert_many({**it, "ssn": self.ssn(it["ssn"]), "note": self.note(it["note"])} for it in self.plain)

    def encryption(self, masters: Document) -> ClientEncryption[Document]:
        return ClientEncryption(masters, VAULT, self.client, CodecOptions(uuid_representation=UuidRepresentation.STANDARD))

    def decrypting_client(self, masters: Document) -> MongoClient[Document]:
        return MongoClient(self.uri, auto_encryption_opts=AutoEncryptionOpts(masters, VAULT, bypass_auto_encryption=True))

    def ssn(self, value: object) -> Binary:
        return self.keys.encrypt(value, DETERMINISTIC, key_id=self.key)

    def note(self, value: object) -> Binary:
        return self.keys.encrypt(value, RANDOM, key_alt_name="patients")


def key_names_are_unique(clinic: Clinic) -> None:
    keys = clinic.keys
    error = error_of(lambda: keys.create_data_key("local:old", key_alt_names=["other", "patients"]))
    assert isinstance(error, EncryptionError) and isinstance(error.cause, DuplicateKeyError), error
    # The index is partial, so keys without a name do not collide, nor do keys that have lost their last one.
    unnamed = [keys.create_data_key("local:old") for _ in range(2)]
    for key in unnamed:
        keys.add_key_alt_name(key, "temporary")
        named = keys.get_key_by_alt_name("temporary")
        assert named is not None and named["_id"] == key, named
        keys.remove_key_alt_name(key, "temporary")
    assert clinic.database.vault.count_documents({"keyAltNames": {"$exists": False}}) == 2
    assert [keys.delete_key(key).deleted_count for key in unnamed] == [1, 1]


def only_ciphertext_is_stored(clinic: Clinic) -> None:
    for stored, plain in zip(clinic.patients.find().sort("_id"), clinic.plain, strict=True):
        for field in ("ssn", "note"):
            assert stored[field].subtype == ENCRYPTED_SUBTYPE, stored
            assert clinic.keys.decrypt(stored[field]) == plain[field], plain


def deterministic_fields_can_be_queried(clinic: Clinic) -> None:
    def ids(query: Document) -> list[int]:
        return sorted(it["_id"] for it in clinic.patients.find(query))

    for has_index in (False, True):
        if has_index:
            clinic.patients.create_index("ssn", unique=True)
        assert ids({"ssn": clinic.ssn("ssn-1")}) == [1]
        assert ids({"ssn": {"$in": [clinic.ssn("ssn-2"), clinic.ssn("ssn-3"), clinic.ssn("unknown")]}}) == [2, 3]
        assert ids({"ssn": "ssn-1"}) == []
    assert ids({"note": clinic.note(NOTES[0])}) == []
    assert isinstance(error_of(lambda: clinic.patients.insert_one({"ssn": clinic.ssn("ssn-1")})), DuplicateKeyError)


def the_driver_decrypts_replies(clinic: Clinic) -> None:
    with clinic.decrypting_client(OLD_MASTER) as client:
        patients = client[DATABASE].patients
        assert list(patients.find(batch_size=3).sort("_id")) == clinic.plain
        assert list(patients.aggregate([{"$match": {"ssn": clinic.ssn("ssn-4")}}])) == [clinic.plain[4]]
        with patients.watch(full_document="updateLookup") as stream, client.start_session() as session:
            update = {"$set": {"note": clinic.note("changed")}}
            session.with_transaction(lambda it: patients.update_one({"ssn": clinic.ssn("ssn-0")}, update, session=it))
            clinic.plain[0]["note"] = "changed"
            assert stream.next()["fullDocument"] == clinic.plain[0]


def a_validator_requires_encryption(clinic: Clinic) -> None:
    rule = {"encrypt": {"keyId": [clinic.key], "algorithm": DETERMINISTIC, "bsonType": "string"}}
    schema = {"bsonType": "object", "properties": {"ssn": rule}}
    checked = clinic.database.create_collection("checked", validator={"$jsonSchema": schema})
    checked.insert_one({"ssn": clinic.ssn("ssn-1")})
    for wrong in ("ssn-1", b"ssn-1", clinic.ssn(1)):
        error = error_of(lambda: checked.insert_one({"ssn": wrong}))
        assert isinstance(error, OperationFailure) and error.code == 121, error


def the_master_key_can_be_rotated(clinic: Clinic) -> None:
    result = clinic.keys.rewrap_many_data_key({}, provider="local:new").bulk_write_result
    assert result is not None and result.modified_count == 1, result
    with clinic.decrypting_client(NEW_MASTER) as client:
        assert list(client[DATABASE].patients.find().sort("_id")) == clinic.plain
    with clinic.decrypting_client(OLD_MASTER) as client:
        assert isinstance(error_of(client[DATABASE].patients.find_one), EncryptionError)


def queryable_encryption_is_rejected(clinic: Clinic) -> None:
    fields = {"fields": [{"path": "ssn", "bsonType": "string", "keyId": clinic.key, "queries": {"queryType": "equality"}}]}
    error = error_of(lambda: clinic.database.command("create", "queryable", encryptedFields=fields))
    assert "encryptedFields" in str(error), error
    assert "queryable" not in clinic.database.list_collection_names()


def main() -> None:
    clinic = Clinic(sys.argv[1])
    checks = [
        key_names_are_unique,
        only_ciphertext_is_stored,
        deterministic_fields_can_be_queried,
        the_driver_decrypts_replies,
        a_validator_requires_encryption,
        the_master_key_can_be_rotated,
        queryable_encryption_is_rejected,
    ]
    for check in checks:
        check(clinic)
    clinic.client.drop_database(DATABASE)
    print(f"{len(checks)} passed, 0 failed")


if __name__ == "__main__":
    main()
