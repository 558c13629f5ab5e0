"""mongodump's formats, written and read independently of the program under test."""

import gzip
from base64 import urlsafe_b64encode
from functools import reduce
from hashlib import sha1
from pathlib import Path
from random import Random
from urllib.parse import quote_plus

import bson
from bson import json_util
from harness import Document
from model import Collection, Name, State, is_compared, require

Files = dict[str, bytes]
MAGIC, TERMINATOR = bytes.fromhex("6de29981"), b"\xff" * 4
_ONES = (1 << 64) - 1
_CRC_TABLE = [reduce(lambda crc, _: crc >> 1 ^ (0xC96C5795D7870F42 if crc & 1 else 0), range(8), byte) for byte in range(256)]


def read_files(directory: Path) -> Files:
    return {str(path.relative_to(directory)): path.read_bytes() for path in sorted(directory.rglob("*")) if path.is_file()}


def write_files(directory: Path, files: Files) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content)


def compressed(files: Files) -> Files:
    return {f"{name}.gz": gzip.compress(content, mtime=0) for name, content in files.items()}


def collection_files(name: Name, content: Collection, dumped_as: str = "") -> Files:
    """`dumped_as` is the collection's name before the user renamed its files."""
    stem = quote_plus(name[1])
    if len(stem) > 238:
        stem = f"{stem[:208]}%24{urlsafe_b64encode(sha1(name[1].encode()).digest()).decode().rstrip('=')}"
    files = {f"{name[0]}/{stem}.metadata.json": _metadata(dumped_as or name[1], content).encode()}
    return files if "viewOn" in content.options else files | {f"{name[0]}/{stem}.bson": _encoded(content.documents)}


def directory(state: State) -> Files:
    return {path: data for name, content in state.items() for path, data in collection_files(name, content).items()}


def archive(state: State, random: Random, parallel: int) -> bytes:
    """Interleaves the blocks of `parallel` collections."""
    head: list[Document] = [{"concurrent_collections": parallel, "version": "0.1", "server_version": "8.0.0", "tool_version": "100"}]
    queues = []
    for (database, name), content in state.items():
        label: Document = {"db": database, "collection": name}
        head.append(label | {"metadata": _metadata(name, content), "size": 0, "type": _kind(content)})
        starts = range(0, len(content.documents), 50)
        blocks = [[label | {"EOF": False, "CRC": bson.Int64(0)}, *content.documents[start : start + 50]] for start in starts]
        queues.append([*blocks, [label | {"EOF": True, "CRC": _checksum(_encoded(content.documents))}]])
    blocks = [head]
    while queues := [queue for queue in queues if queue]:
        blocks.append(random.choice(queues[:parallel]).pop(0))
    return MAGIC + b"".join(_encoded(block) + TERMINATOR for block in blocks)


def parse_directory(files: Files) -> State:
    plain = {name.removesuffix(".gz"): gzip.decompress(data) if name.endswith(".gz") else data for name, data in files.items()}
    found = {}
    for path, data in plain.items():
        if path.endswith(".metadata.json"):
            metadata = json_util.loads(data)
            documents = bson.decode_all(plain.get(path.removesuffix(".metadata.json") + ".bson", b""))
            if is_compared(name := (Path(path).parent.name, metadata["collectionName"])):
                found[name] = _described(documents, metadata)
    return found


def parse_archive(data: bytes) -> State:
    data = data if data.startswith(MAGIC) else gzip.decompress(data)
    blocks: list[list[Document]] = [[]]
    offset = len(MAGIC)
    while prefix := data[offset : offset + 4]:
        length = 4 if prefix == TERMINATOR else int.from_bytes(prefix, "little")
        if prefix == TERMINATOR:
            blocks.append([])
        else:
            blocks[-1].append(bson.decode(data[offset : offset + length]))
        offset += length
    found = {}
    for entry in blocks[0][1:]:
        if is_compared(name := (entry["db"], entry["collection"])):
            own = [block for block in blocks[1:-1] if (block[0]["db"], block[0]["collection"]) == name]
            require(own and own[-1][0]["EOF"], f"the archive lacks the end of {name}")
            metadata = json_util.loads(entry["metadata"])
            documents = [document for block in own for document in block[1:]]
            found[name] = _described(documents, metadata)
    return found


def cut(name: str, data: bytes, random: Random) -> bytes:
    """Shortens a file to a length at which its format shows that something is missing."""
    lengths = range(1, len(data))
    if name.endswith(".bson"):
        # The field names of a document are never at its start or end.
        return data[: random.choice([length for length in lengths if data.startswith(b"text\0", length)]) + random.randrange(100)]
    if name.endswith(".jsonl"):
        return data[: random.choice([length for length in lengths if b"\n" not in data[length - 1 : length + 1]])]
    if name.endswith(".csv"):
        return data[: random.choice([length for length in lengths if data.endswith(b',"x', 0, length)]) + random.randrange(100)]
    if data.startswith(MAGIC) and random.random() < 0.5:
        return data[: random.choice([length for length in lengths if data.endswith(TERMINATOR, 0, length)])]
    return data[: random.choice(lengths)]


def _described(documents: list[Document], metadata: Document) -> Collection:
    return Collection.described(documents, metadata["indexes"], metadata.get("options", {}) | metadata.get("cstoreTimeSeries", {}))


def _encoded(documents: list[Document]) -> bytes:
    return b"".join(bson.encode(document) for document in documents)


def _kind(content: Collection) -> str:
    return "view" if "viewOn" in content.options else "collection"


def _metadata(name: str, content: Collection) -> str:
    metadata = {"options": content.options, "indexes": content.index_models(), "collectionName": name, "type": _kind(content)}
    return json_util.dumps(metadata, json_options=json_util.CANONICAL_JSON_OPTIONS)


def _checksum(data: bytes) -> bson.Int64:
    """CRC-64/XZ, as a signed integer."""
    crc = _ONES
    for byte in data:
        crc = _CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return bson.Int64(int.from_bytes((crc ^ _ONES).to_bytes(8, "big"), "big", signed=True))
