"""Writes whose stored results could depend on the CPU, the C library or the signedness of `char`, and queries over them.

Every member evaluates updates and generates index keys itself, so each case runs on both architectures.
"""

import itertools
import math
import struct
from collections.abc import Iterator
from typing import Any

from bson import DatetimeMS, Decimal128, Int64, Regex
from pymongo import UpdateOne
from pymongo.collation import Collation
from pymongo.database import Database
from pymongo.errors import BulkWriteError

Document = dict[str, Any]
# An update, and the values of the fields `a` and `b` in the documents that it is applied to.
Case = tuple[Any, list[tuple[Any, Any]]]


def double(bits: int) -> float:
    return float(struct.unpack("<d", struct.pack("<Q", bits))[0])


# Invalid operations give a negative NaN on x86 and a positive one on ARM, and the two propagate different payloads.
NANS = [double(0x7FF8_0000_0000_1234), double(0xFFF8_0000_0000_5678), double(0x7FF0_0000_0000_0001)]
OPERANDS: list[Any] = [*NANS, math.inf, -math.inf, 0.0, -0.0, 0.1, -2.5, 1.7e308, 5e-324, -1, Int64(-(2**63)), Decimal128("1.1")]
NUMBERS: list[Any] = [
    *OPERANDS,
    *(0.5, 1, 2.0**31, 2.0**63, -(2.0**63), 1e22, 709.78, 1e-310, -(2**31), Int64(2**53 + 1), Int64(2**63 - 1)),
    *map(Decimal128, ["NaN", "-Infinity", "-0E-10", "0.7", "9.999999999999999999999999999999999E+6144", "1E-6176"]),
]
# Enough to meet arguments for which two C libraries, or fused and separate multiplication, round differently.
SAMPLES = [math.ldexp(1 + n * 0.6180339887498949 % 1, n % 9 - 6) for n in range(200)]
TEXTS = ["", "a", "Z", "\x7f", "\x80", "ÿ", "Straße", "İstanbul ıI", "e\u0301 é É", "ǅ ſ K", "Ωμέγα ς", "бегущие собаки", "漢字 かな", "😀 a10 a9"]
DATES = [DatetimeMS(ms) for ms in (0, -1, 1711846800000, 1730595599999, -62135596800001, 253402300799999, 2**62, -(2**63))]
ZONES = ["Europe/Berlin", "Australia/Lord_Howe", "-03:30"]

TRANSCENDENTAL = "sin cos tan asin acos atan sinh cosh tanh asinh acosh atanh exp ln log10 sqrt degreesToRadians radiansToDegrees"
UNARY = "abs ceil floor round trunc toInt toLong toDouble toDecimal toString toBool toDate toHashedIndexKey bitNot"
BINARY = "add subtract multiply divide mod pow log atan2 cmp"
REDUCERS = "sum avg min max stdDevPop stdDevSamp"


def computed(expression: Any) -> list[Document]:
    return [{"$set": {"r": expression}}]


def single(values: list[Any]) -> list[tuple[Any, Any]]:
    return [(value, None) for value in values]


def number_cases() -> Iterator[Case]:
    pairs = list(itertools.product(OPERANDS, OPERANDS))
    samples = single([SAMPLES])
    for name in f"{TRANSCENDENTAL} {UNARY}".split():
        yield computed({f"${name}": "$a"}), single(NUMBERS)
    for name in TRANSCENDENTAL.split():
        in_domain = {"$mod": ["$$this", 1]} if name in ("asin", "acos", "atanh") else {"$add": ["$$this", 1]}
        yield computed({"$map": {"input": "$a", "in": {f"${name}": in_domain}}}), samples
    for name in BINARY.split():
        yield computed({f"${name}": ["$a", "$b"]}), pairs
        yield computed({"$map": {"input": "$a", "in": {f"${name}": ["$$this", 1.7]}}}), samples
    for name in REDUCERS.split():
        yield computed({f"${name}": ["$a", "$b", "$a"]}), pairs
        yield computed({f"${name}": "$a"}), samples
    yield computed({"$percentile": {"input": ["$a", "$b"], "p": [0, 0.5, 1], "method": "approximate"}}), pairs
    yield computed({"$sortArray": {"input": "$a", "sortBy": 1}}), single([NUMBERS])
    yield computed({"$setUnion": ["$a", "$a"]}), single([NUMBERS])
    for places in (-3, 2, 17):
        yield computed({"$round": ["$a", places]}), single(NUMBERS)
    for name, operand in itertools.product(["$inc", "$mul", "$min", "$max"], OPERANDS):
        yield {name: {"a": operand}}, single(OPERANDS)


def text_cases() -> Iterator[Case]:
    for name in ["toUpper", "toLower", "strLenCP", "toHashedIndexKey"]:
        yield computed({f"${name}": "$a"}), single(TEXTS)
    for name in ["cmp", "strcasecmp", "indexOfBytes"]:
        yield computed({f"${name}": ["$a", "$b"]}), list(itertools.product(TEXTS, TEXTS[1:7]))
    for pattern in [r"\w+", r"(?i)[k-sé]", r"\p{Lu}|[\x80-\xff]", r"(?<=a)\d+|(.)\1"]:
        # Long enough for the vectorized searches.
        yield computed({"$regexFindAll": {"input": "$a", "regex": pattern}}), single([*TEXTS, " ".join(TEXTS * 3)])
    for name in ["toDouble", "toDecimal", "toLong"]:
        numerals = ["nan", "-nan", "-inf", "2.2250738585072011e-308", "9007199254740993", "1e400", "-0"]
        yield computed({f"${name}": "$a"}), single(numerals)


def date_cases() -> Iterator[Case]:
    expressions = [
        {"$dateToString": {"date": "$a", "timezone": "$b", "format": "%G-%V-%u %j %H:%M:%S.%L %z"}},
        {"$dateToParts": {"date": "$a", "timezone": "$b"}},
        {"$dateTrunc": {"date": "$a", "timezone": "$b", "unit": "week", "binSize": 3}},
        {"$dateAdd": {"startDate": "$a", "timezone": "$b", "unit": "month", "amount": -13}},
        {"$dateDiff": {"startDate": "$a", "endDate": DATES[2], "timezone": "$b", "unit": "day"}},
    ]
    for expression in expressions:
        yield computed(expression), list(itertools.product(DATES, ZONES))
    yield computed({"$add": ["$a", "$b"]}), list(itertools.product(DATES[:3], NUMBERS))


def evaluate(db: Database[Document]) -> str:
    """Runs every case on a document of its own. Returns a summary."""
    documents: list[Document] = []
    updates: list[UpdateOne] = []
    for update, operands in itertools.chain(number_cases(), text_cases(), date_cases()):
        for a, b in operands:
            documents.append({"_id": len(updates), "case": str(update), "a": a, "b": b})
            updates.append(UpdateOne({"_id": len(updates)}, update))
    db.computed.insert_many(documents)
    errors = 0
    # Short batches keep the emulated member from falling far behind.
    for start in range(0, len(updates), 100):
        try:
            db.computed.bulk_write(updates[start : start + 100], ordered=False)
        except BulkWriteError as error:
            assert not error.details["writeConcernErrors"], error.details
            errors += len(error.details["writeErrors"])
    assert errors < len(updates) / 4, f"{errors} of {len(updates)} updates failed"
    return f"{len(updates)} updates, of which {errors} are rejected"


def place(n: int) -> list[float]:
    return [n * 137.50776405 % 360 - 180, n * 61.8033988 % 176 - 88]


def indexed(n: int) -> Document:
    x, y = place(n)
    east = x - math.copysign(1.3, x)
    shapes = [
        {"type": "Point", "coordinates": [x, y]},
        {"type": "LineString", "coordinates": [[x, y], [east, y + 1]]},
        {"type": "Polygon", "coordinates": [[[x, y], [east, y], [east, y + 1], [x, y]]]},
    ]
    text = f"{TEXTS[n % len(TEXTS)]} running {TEXTS[n // 3 % len(TEXTS)]}"
    language = ["english", "german", "russian", "turkish"][n % 4]
    return {"_id": n, "number": NUMBERS[n % len(NUMBERS)], "text": text, "language": language, "point": [x, y], "shape": shapes[n % 3]}


def index(db: Database[Document]) -> None:
    """Fills indexes of every kind, by a build and by inserts, and a time series collection."""
    db.indexed.insert_many(map(indexed, range(45)))
    for key in [("number", "hashed"), ("text", "hashed"), ("text", "text"), ("point", "2d"), ("shape", "2dsphere")]:
        db.indexed.create_index([key])
    db.indexed.create_index("$**")
    db.indexed.create_index({"number": -1, "text": 1})
    db.indexed.create_index({"language": 1}, partialFilterExpression={"number": {"$gt": 0.1}})
    for locale in ["de@collation=phonebook", "tr", "ja"]:
        db.indexed.create_index({"text": 1}, name=locale, collation=Collation(locale, strength=2, numericOrdering=True))
    db.indexed.insert_many(map(indexed, range(45, 90)))
    db.create_collection("series", timeseries={"timeField": "time", "metaField": "source"})
    values = enumerate([*NUMBERS, *SAMPLES[:40], *(n / 100 for n in range(40))])
    db.series.insert_many({"_id": n, "time": DatetimeMS(n * 1000), "source": n % 2, "value": value} for n, value in values)


def change_indexed(db: Database[Document]) -> None:
    """Removes index entries, which requires computing the keys that another architecture has stored."""
    db.indexed.delete_many({"_id": {"$mod": [4, 0]}})
    db.indexed.update_many({"text": Regex("[é-ω]")}, {"$mul": {"number": 0.0}, "$set": {"text": "Größe"}})
    db.indexed.update_many({"shape": {"$geoWithin": {"$centerSphere": [[10, 20], 1.1]}}}, {"$unset": {"shape": 1, "point": 1}})


def query(db: Database[Document]) -> list[Any]:
    """The results of queries that use those indexes."""
    near = {"near": {"type": "Point", "coordinates": place(7)}, "key": "shape", "distanceField": "distance"}
    results = [
        list(db.indexed.find({"$text": {"$search": "runs straße"}}, {"score": {"$meta": "textScore"}}).sort("_id")),
        list(db.indexed.find({"point": {"$near": [1, 2]}}).limit(20)),
        list(db.indexed.aggregate([{"$geoNear": near}, {"$limit": 20}])),
        list(db.indexed.find({"number": {"$in": NUMBERS}}).hint([("number", "hashed")])),
        list(db.indexed.find({}, collation=Collation("tr", strength=2, numericOrdering=True)).sort("text")),
        list(db.series.find().sort("_id")),
    ]
    assert all(results), "a query matches nothing"
    return results
