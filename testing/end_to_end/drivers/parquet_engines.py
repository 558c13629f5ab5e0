"""DuckDB and pyarrow read back every value of a Parquet export, and the files that they, pandas and Polars write are imported.

python parquet_engines.py CSTORE URI
"""

import datetime as dt
import json
import math
import subprocess
import sys
import tempfile
import uuid
from decimal import Decimal
from pathlib import Path
from typing import Any

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pymongo
from bson import Binary, Code, DatetimeMS, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp, json_util
from bson.codec_options import DatetimeConversion

Document = dict[str, Any]
UTC = dt.timezone.utc
MOMENT = dt.datetime(2024, 2, 29, 12, 30, 15, 123000, UTC)
UUID = uuid.UUID("f81d4fae-7dec-11d0-a765-00a0c91e6bf6")
JSON_OPTIONS = json_util.JSONOptions(tz_aware=True, datetime_conversion=DatetimeConversion.DATETIME_AUTO)

# Each field has one value for each of three documents.
NATIVE: dict[str, list[Any]] = {
    "_id": [ObjectId(f"{number:024x}") for number in (1, 2, 3)],
    "string": ["", "ä\0😀\"", None],
    "int": [-(2**31), 2**31 - 1, None],
    "long": [Int64(-(2**63)), Int64(2**63 - 1), 1],
    "double": [math.nan, -math.inf, -0.0],
    "widened": [Int64(2**53), 5e-324, 1],
    "decimal": [Decimal128("-" + "9" * 34), Decimal128("0.0001"), 7],
    "bool": [True, False, None],
    "date": [dt.datetime(1, 1, 1, tzinfo=UTC), dt.datetime(9999, 12, 31, 23, 59, 59, 999000, UTC), MOMENT],
    "bytes": [b"", b"\0\xff", None],
    "uuid": [Binary.from_uuid(UUID), Binary.from_uuid(uuid.UUID(int=0)), None],
    "null": [None, None, None],
    "empty": [[], [], None],
    "dotted.name": [1, 2, 3],
    "matrix": [[[1, None], [], None], [], None],
    "order": [{"lines": [{"sku": "a", "tags": ["x", "y"]}, None, {"sku": None, "tags": []}]}, {"lines": None}, None],
    "ref": [DBRef("c", 1), DBRef("d", 2), None],
}
AS_JSON: dict[str, list[Any]] = {
    "mixed": [Int64(1), "1", [1.0, {"a": MOMENT}]],
    "inexact": [Int64(2**53 + 1), 0.5, None],
    "huge": [Decimal128("1E+6000"), Decimal128("NaN"), Decimal128("-0")],
    "far": [DatetimeMS(2**63 - 1), DatetimeMS(-(2**63)), MOMENT],
    "subtypes": [Binary(b"a", 128), Binary(b"b", 5), b"c"],
    "regex": [Regex("^a", "i"), None, None],
    "code": [Code("f()"), Code("g(x)", {"x": 1}), None],
    "timestamp": [Timestamp(2**32 - 1, 1), None, None],
    "keys": [MinKey(), MaxKey(), None],
    "nothing": [{}, {}, None],
    "cases": [{"a": 1, "A": 2}, None, None],
    "map": [{f"k{number}": number for number in range(300)}, None, None],
}
# These have no column of their own.
OTHER: Document = {"INT": 1, "": 2}


def plain(value: Any) -> Any:
    """A value in the form that engines return, with NaN and -0.0 made comparable."""
    if isinstance(value, DBRef):
        return plain(value.as_doc())
    if isinstance(value, dict):
        return {name: plain(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [plain(inner) for inner in value]
    if isinstance(value, ObjectId):
        return str(value)
    if isinstance(value, Decimal128):
        return value.to_decimal()
    if isinstance(value, Binary):
        return value.as_uuid()
    if isinstance(value, float) and (math.isnan(value) or value == 0):
        return repr(value)
    return value


def canonical(value: Any) -> str:
    return json_util.dumps(value, json_options=json_util.CANONICAL_JSON_OPTIONS)


def rows_of(columns: dict[str, list[Any]]) -> list[Document]:
    return [dict(zip(columns, values, strict=True)) for values in zip(*columns.values(), strict=True)]


class Check:
    def __init__(self, program: str, uri: str, directory: Path) -> None:
        self.program, self.uri, self.file = program, uri, str(directory / "file.parquet")
        self.db: Any = pymongo.MongoClient(uri, tz_aware=True, datetime_conversion="DATETIME_AUTO").parquet
        self.duckdb = duckdb.connect(config={"autoinstall_known_extensions": False})
        self.duckdb.execute("SET TimeZone = 'UTC'")

    def cstore(self, *arguments: str, status: int = 0) -> str:
        command = [self.program, *arguments, "--uri", self.uri, "--db", "parquet"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == status, (arguments, done.stderr)
        return done.stderr

    def export(self, documents: list[Document]) -> str:
        self.db.source.drop()
        if documents:
            self.db.source.insert_many(documents)
        return self.cstore("export", "--collection", "source", "--type", "parquet", "--out", self.file)

    def imported(self) -> list[Document]:
        self.cstore("import", self.file, "--collection", "copy", "--drop")
        return list(self.db.copy.find().sort("_id"))

    def read_by_engines(self) -> dict[str, list[Document]]:
        result = self.duckdb.execute("SELECT * FROM read_parquet(?)", [self.file])
        names = [column[0] for column in result.description]
        rows = [dict(zip(names, row, strict=True)) for row in result.fetchall()]
        return {"DuckDB": rows, "pyarrow": pq.read_table(self.file).to_pylist()}

    def every_value_is_read_back(self) -> None:
        documents = [row | OTHER for row in rows_of(NATIVE | AS_JSON)]
        notices = self.export(documents)
        assert [name for name in NATIVE | AS_JSON if f'field "{name}" is stored as JSON' in notices] == list(AS_JSON), notices
        for engine, rows in self.read_by_engines().items():
            for row, document in zip(rows, documents, strict=True):
                assert list(row) == [*NATIVE, *AS_JSON, "_other_fields"], (engine, list(row))
                assert json.loads(row["_other_fields"]) == OTHER, (engine, row)
                for name in NATIVE:
                    assert plain(row[name]) == plain(document[name]), (engine, name, row[name])
                for name in AS_JSON:
                    value = json_util.loads(row[name] or "null", json_options=JSON_OPTIONS)
                    assert canonical(value) == canonical(document[name]), (engine, name, row[name])
        # A filter consults the statistics first, so they must cover every value.
        for name in ["_id", "string", "long", "double", "decimal", "date", "bytes", "uuid"]:
            for (text,) in self.duckdb.execute(f'SELECT "{name}"::TEXT FROM read_parquet(?) LIMIT 2', [self.file]).fetchall():
                found = self.duckdb.execute(f'SELECT 1 FROM read_parquet(?) WHERE "{name}" = ?', [self.file, text]).fetchall()
                assert len(found) == 1, (name, text)
        for copy, document in zip(self.imported(), documents, strict=True):
            assert list(copy) == list(document), copy
            for name, value in document.items():
                form = plain if name in ("long", "widened", "decimal") else canonical
                assert form(copy[name]) == form(value), (name, copy[name])

    def an_empty_collection_is_a_valid_file(self) -> None:
        self.export([])
        assert self.read_by_engines() == {"DuckDB": [], "pyarrow": []}

    def files_of_pyarrow_are_imported(self) -> None:
        columns: dict[str, tuple[Any, Any, Any]] = {
            "small": (pa.int8(), -5, -5),
            "unsigned": (pa.uint64(), 2**64 - 1, Decimal128(str(2**64 - 1))),
            "half": (pa.float16(), 1.5, 1.5),
            "float": (pa.float32(), 0.25, 0.25),
            "decimal": (pa.decimal256(50, 2), Decimal("-1.50"), Decimal128("-1.50")),
            "day": (pa.date32(), dt.date(1969, 12, 31), dt.datetime(1969, 12, 31, tzinfo=UTC)),
            "time": (pa.time64("ns"), dt.time(1, 2, 3, 4), "01:02:03.000004000"),
            "nanoseconds": (pa.timestamp("ns", "Asia/Tokyo"), MOMENT, MOMENT),
            "text": (pa.large_string(), "ä", "ä"),
            "category": (pa.dictionary(pa.int32(), pa.string()), "red", "red"),
            "uuid": (pa.uuid(), UUID.bytes, Binary.from_uuid(UUID)),
            "json": (pa.json_(), '{"a": [1]}', {"a": [1]}),
            "null": (pa.null(), None, None),
            "map": (pa.map_(pa.string(), pa.list_(pa.int32())), [("a", [1, None]), ("b", [])], {"a": [1, None], "b": []}),
            "structs": (pa.list_(pa.struct({"a": pa.bool_()})), [{"a": True}, None], [{"a": True}, None]),
        }
        arrays = {name: pa.array([value, None], kind) for name, (kind, value, _) in columns.items()}
        table = pa.table({"_id": pa.array([1, 2], pa.int32())} | arrays)
        expected = rows_of({"_id": [1, 2]} | {name: [value, None] for name, (_, _, value) in columns.items()})
        delta = {"_id": "DELTA_BINARY_PACKED", "text": "DELTA_BYTE_ARRAY", "float": "BYTE_STREAM_SPLIT"}
        variants: list[Document] = [
            {"compression": "snappy", "row_group_size": 1},
            {"compression": "gzip", "use_deprecated_int96_timestamps": True, "use_compliant_nested_type": False},
            {"compression": "lz4", "data_page_version": "2.0", "write_page_checksum": True},
            {"compression": "zstd", "use_dictionary": False, "column_encoding": delta},
        ]
        for options in variants:
            pq.write_table(table, self.file, **options)
            imported = self.imported()
            assert canonical(imported) == canonical(expected), (options, imported)
        pq.write_table(table, self.file, compression="brotli")
        assert "Brotli compression is not supported" in self.cstore("import", self.file, status=1)

    def files_of_duckdb_are_imported(self) -> None:
        columns: dict[str, tuple[str, Any]] = {
            "_id": ("1", 1),
            "price": ("-12.50::DECIMAL(9, 2)", Decimal128("-12.50")),
            "moment": ("TIMESTAMPTZ '2024-02-29 13:30:15.123+01'", MOMENT),
            "uuid": (f"'{UUID}'::UUID", Binary.from_uuid(UUID)),
            "mood": ("'ok'::ENUM('ok', 'bad')", "ok"),
            "span": ("INTERVAL '1 month 2 days 3 seconds'", {"months": Int64(1), "days": Int64(2), "milliseconds": Int64(3000)}),
            "json": ("'[1, \"a\"]'::JSON", [1, "a"]),
            "pairs": ("MAP {1: 'a'}", [{"key": 1, "value": "a"}]),
            "nested": ("{'a': [[1], [], NULL]}", {"a": [[1], [], None]}),
        }
        select = ", ".join(f'{sql} AS "{name}"' for name, (sql, _) in columns.items())
        for version in ["V1", "V2"]:
            self.duckdb.execute(f"COPY (SELECT {select}) TO '{self.file}' (FORMAT parquet, PARQUET_VERSION {version})")
            imported = self.imported()
            assert canonical(imported) == canonical([{name: value for name, (_, value) in columns.items()}]), imported

    def expect(self, path: str, columns: dict[str, list[Any]], *notices: str) -> None:
        printed = self.cstore("import", path, "--collection", "copy", "--drop")
        imported = list(self.db.copy.find({}, {"_id": 0}).sort("n"))
        assert imported == rows_of(columns), imported
        assert all(notice in printed for notice in notices), printed

    def data_frames_are_imported(self) -> None:
        spans = [dt.timedelta(seconds=90), None]
        frame = pd.DataFrame({"n": [1, 2], "span": pd.Series(spans, dtype="timedelta64[us]")})
        frame.set_axis(pd.RangeIndex(10, 5, -3, name="id")).to_parquet(self.file)
        self.expect(self.file, {"n": [1, 2], "span": [90_000_000, None], "id": [10, 7]}, "microseconds")

        units = ["Y", "Y-JUN", "Q", "Q-FEB", "M", "2M", "W", "W-WED", "D", "h", "min", "s", "ms"]
        periods = {unit: pd.PeriodIndex(["1969-03-05 01:02:03.004", "2024-02-29"], freq=unit) for unit in units}
        pd.DataFrame({"n": [1, 2]} | periods).to_parquet(self.file)
        starts = {unit: list(it.start_time.tz_localize(UTC).to_pydatetime()) for unit, it in periods.items()}
        self.expect(self.file, {"n": [1, 2]} | starts, "period")

        wide = pl.Series([-2, 2**100], dtype=pl.Int128)
        pl.DataFrame({"n": [1, 2], "wide": wide, "span": pl.Series(spans, dtype=pl.Duration("ms"))}).write_parquet(self.file)
        self.expect(self.file, {"n": [1, 2], "wide": [-2, Decimal128(str(2**100))], "span": [90_000, None]}, "milliseconds")

    def partitioned_directories_are_imported(self) -> None:
        columns: dict[str, list[Any]] = {"n": [1, 2, 3], "year": [2023, 2024, 2024], "city": ["a/b c", "Köln", None]}
        pd.DataFrame(columns).to_parquet(f"{self.file}.pandas", partition_cols=["year", "city"])
        pl.DataFrame(columns).write_parquet(f"{self.file}.polars", partition_by=["year", "city"])
        for writer in ("pandas", "polars"):
            self.expect(f"{self.file}.{writer}", columns)


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        check = Check(sys.argv[1], sys.argv[2], Path(directory))
        check.every_value_is_read_back()
        check.an_empty_collection_is_a_valid_file()
        check.files_of_pyarrow_are_imported()
        check.files_of_duckdb_are_imported()
        check.data_frames_are_imported()
        check.partitioned_directories_are_imported()
    print("6 passed, 0 failed")


if __name__ == "__main__":
    main()
