"""Generates documents, and the cells of tables."""

import struct
from random import Random
from typing import Any

from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.datetime_ms import DatetimeMS

from harness import Document

TEXTS = (
    "", "a", "Main Street", "a,b", "a;b", 'say "hi"', " lead", "trail ", "two\nlines", "cr\r\nlf", "tab\there", "=1+1", "'=1", "-x", "@a",
    "007", "true", "ä€😀", "\u00a0nbsp", "<a&b>", "\u2028", "\x01\x08\x0c\x7f", "back\\slash", "\\.", "{}", "[1]",
)  # fmt: skip
DOUBLES = (
    0.0,
    -0.0,
    1.0,
    1.5,
    1e-4,
    1e-5,
    999999.0,
    1e6,
    1234567.0,
    1e20,
    1e21,
    5e-324,
    1.7e308,
    float("inf"),
    float("-inf"),
    float("nan"),
)
DATES_MS = (0, 1, 1500, -1, -(10**13), -(10**14), 1_700_000_000_120, 32_535_215_999_000, 253_402_300_799_999, 253_402_300_800_000)
NAMES = ("a", "b", "c", "name", "ä", "with space")
NUMBER_CELLS = (
    "0", "-0", "7", "-7", "+7", "007", "2147483648", "-9223372036854775808", "9223372036854775808", "1.5", "+1.5", "-.5", "1.", "1.200",
    "1e5", "1E-3", "1e", "1e999", "1_000", "1_", "0x10", "0x1p-2", "inf", "-Infinity", "NaN", "+nan", "1,5", "1.234,5", "1,250.50",
    "+49 30", " 5", "5 ", "true", "FALSE", "null", "2024-02-03",
)  # fmt: skip
# Declared column types, with valid and nearly valid values.
TYPED_CELLS = {
    "auto()": NUMBER_CELLS,
    "string()": NUMBER_CELLS,
    "int32()": ("1", "-5", "+5", "007", "2147483648", "1.0", " 1", "1_0"),
    "int64()": ("1", "-9223372036854775808", "9223372036854775808", "1e3"),
    "double()": NUMBER_CELLS,
    "decimal()": ("1.50", "-0", "1E+3", "NaN", "Infinity", "+1", ".5", "1e7000", "x"),
    "boolean()": ("true", "FALSE", "1", "0", "yes", "t"),
    "binary(hex)": ("0aFF", "abc"),
    "binary(base64)": ("AQID", "AQ==", "AQ"),
    "binary(base32)": ("MFRGG===", "MFRGG", "mfrgg==="),
    "date(2006-01-02)": ("2024-02-03", "1960-12-31", "2024-2-3", "2023-02-29", "2024-02-03 04:05"),
    "date(2006-01-02T15:04:05Z07:00)": ("2024-02-03T04:05:06Z", "2024-02-03T4:05:06.5+01:30", "1960-02-03T04:05:06.1239-08:00"),
    "date_go(Jan _2 06 3:04PM MST)": ("Feb  3 24 4:05PM UTC", "dec 31 69 12:00AM EST", "Feb 3 24 4:05pm UTC"),
    "date(2006-01-02 15:04:05.000 -0700)": (
        "2024-02-03 04:05:06.789 +0100",
        "2024-02-03 04:05:06 +0100",
        "2024-02-03 04:05:06.789 Z",
    ),
    "date(01/2006)": ("02/2024", "13/2024"),
    "date_ms(dddd d MMMM yyyy H:mm:ss zz)": ("Monday 3 February 2024 4:05:06 +02", "Sat 3 February 2024 4:05:06 +02"),
    "date_ms(M/d/yy h:mm tt)": ("2/3/24 4:05 PM", "12/31/99 12:00 AM", "2/3/2024 4:05 PM"),
    "date_oracle(dd-mon-yyyy hh24:mi:ss)": ("03-FEB-2024 04:05:06", "03-Feb-2024 24:00:00"),
}


def scalar(random: Random) -> Any:
    return random.choice(
        [
            random.choice(TEXTS),
            random.choice(TEXTS) + random.choice(TEXTS),
            random.choice([0, -1, 2**31 - 1, random.randrange(1000)]),
            Int64(random.choice([5, 2**31, -(2**63), 2**63 - 1])),
            random.choice(DOUBLES),
            struct.unpack("d", random.randbytes(7) + bytes([random.randrange(0x7F)]))[0],
            round(random.uniform(-1, 1) * 10 ** random.randrange(9), 2),
            Decimal128(random.choice(["1.50", "-0", "1E+30", "NaN", "-Infinity", "0.000000001"])),
            random.choice([True, False, None]),
            DatetimeMS(random.choice(DATES_MS)),
            ObjectId(random.randbytes(12)),
            random.choice([Binary(random.randbytes(16), random.choice([0, 3, 4, 128])), b""]),
            Regex(random.choice(["^a", "a.b+", "ä<"]), random.choice(["", "i", "im"])),
            random.choice([Timestamp(5, 1), Timestamp(2**32 - 1, 0), MinKey(), MaxKey(), Code("f(1)"), Code("x", {"x": 1})]),
        ]
    )


def value(random: Random, depth: int) -> Any:
    kind = random.randrange(7) if depth else 2
    if kind == 0:
        return [value(random, depth - 1) for _ in range(random.randrange(4))]
    return fields(random, depth - 1) if kind == 1 else scalar(random)


def fields(random: Random, depth: int = 2) -> Document:
    return {name: value(random, depth) for name in random.sample(NAMES, random.randrange(len(NAMES)))}


def documents(random: Random) -> list[Document]:
    return [{"_id": number, **fields(random)} for number in range(random.choice([0, 1, 5, 20, 20]))]
