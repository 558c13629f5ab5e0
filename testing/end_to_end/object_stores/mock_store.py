"""One S3 bucket in memory, with the rules in which providers differ. It checks which headers are signed, but not signatures."""

import base64
import hashlib
import re
import threading
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Literal
from urllib.parse import parse_qsl, unquote, urlsplit

_PAGE_KEYS = 20
Reply = tuple[int, bytes, dict[str, str]]


@dataclass
class Rules:
    requires_checksum: bool = False
    rejects_amz_checksum: bool = False
    conditional_put: Literal["supported", "rejected", "ignored"] = "supported"
    has_bulk_delete: bool = True
    reports_missing_on_delete: bool = False
    may_delete: bool = True
    is_virtual_hosted: bool = False
    # The key that a bucket policy demands of every new object.
    kms_key: str | None = None
    # For how long an object cannot be overwritten or deleted, and the status and code of the refusal.
    lock_seconds: float = 0
    lock_error: tuple[int, str] = 403, "RetentionPolicyNotMet"


@dataclass
class Object:
    content: bytes
    headers: dict[str, str]
    modified: datetime = field(default_factory=lambda: datetime.now(UTC))


class MockStore(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, rules: Rules) -> None:
        super().__init__(("127.0.0.1", 0), _Request)
        self.rules, self.lock = rules, threading.Lock()
        self.endpoint = f"http://{'localhost' if rules.is_virtual_hosted else '127.0.0.1'}:{self.server_port}"
        self.objects: dict[str, Object] = {}
        self.uploads: dict[str, tuple[dict[str, str], dict[int, bytes]]] = {}
        # A download is a key, followed by any range. The store records those that it serves.
        self.downloads: list[str] = []
        self.throttles: Callable[[str], bool] = lambda download: False
        self.throttles_data_uploads = False
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def is_locked(self, key: str) -> bool:
        found = self.objects.get(key)
        return found is not None and 0 <= (datetime.now(UTC) - found.modified).total_seconds() < self.rules.lock_seconds

    def names(self, part: str) -> list[str]:
        with self.lock:
            return sorted(key for key in self.objects if part in key and ".cstore-partial" not in key)


def _error(status: int, code: str) -> Reply:
    return status, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode(), {}


def _result(name: str, content: str) -> Reply:
    return 200, f"<{name}Result>{content}</{name}Result>".encode(), {}


class _Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: MockStore

    def log_message(self, format: str, *args: Any) -> None:
        pass

    def handle(self) -> None:
        try:
            super().handle()
        except ConnectionError:
            pass

    def _serve(self) -> None:
        url, length = urlsplit(self.path), int(self.headers.get("content-length", 0))
        self.query, self.body = dict(parse_qsl(url.query, keep_blank_values=True)), self.rfile.read(length)
        if len(self.body) < length:
            raise ConnectionError
        path = unquote(url.path[1:])
        self.key = path if self.server.rules.is_virtual_hosted else path.partition("/")[2]
        with self.server.lock:
            status, content, headers = self._violation() or self._execute()
        self.send_response(status)
        for name, value in {"content-length": str(len(content)), "etag": '"0"', **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else content)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve

    def _violation(self) -> Reply | None:
        rules, headers = self.server.rules, self.headers
        names = [name.lower() for name in headers]
        signed = headers["authorization"].split("SignedHeaders=")[1].split(",")[0].split(";")
        creates = "uploads" in self.query or (self.command == "PUT" and not self.query)
        deletes = "delete" in self.query or (self.command == "DELETE" and not self.query)
        checksum, condition = headers.get("content-md5"), rules.conditional_put if "if-none-match" in headers else None
        kms_key = headers.get("x-amz-server-side-encryption-aws-kms-key-id")
        checks = [
            (self.server.throttles_data_uploads and creates and "/data/" in self.key, 503, "SlowDown"),
            (rules.is_virtual_hosted and not headers["host"].startswith("bucket."), 403, "SecondLevelDomainForbidden"),
            (any(name.startswith(("x-amz-", "content-md5")) and name not in signed for name in names), 403, "AccessDenied"),
            (creates and kms_key != rules.kms_key, 403, "AccessDenied"),
            (not creates and kms_key is not None, 400, "InvalidArgument"),
            (rules.requires_checksum and self.command == "PUT" and not checksum, 400, "InvalidRequest"),
            (checksum is not None and base64.b64decode(checksum) != hashlib.md5(self.body).digest(), 400, "BadDigest"),
            (rules.rejects_amz_checksum and any(name.startswith("x-amz-checksum") for name in names), 400, "InvalidArgument"),
            (condition == "rejected", 501, "NotImplemented"),
            ((creates or deletes) and self.server.is_locked(self.key), *rules.lock_error),
            (condition == "supported" and self.key in self.server.objects, 412, "PreconditionFailed"),
            ("delete" in self.query and not rules.has_bulk_delete, 400, "NotImplemented"),
            (deletes and not rules.may_delete, 403, "AccessDenied"),
        ]
        return next((_error(status, code) for is_violated, status, code in checks if is_violated), None)

    def _execute(self) -> Reply:
        objects = self.server.objects
        kept = {name: value for name, value in self.headers.items() if name.startswith(("x-amz-meta-", "x-amz-storage-"))}
        if "uploads" in self.query:
            upload = uuid.uuid4().hex
            self.server.uploads[upload] = kept, {}
            return _result("InitiateMultipartUpload", f"<UploadId>{upload}</UploadId>")
        if "uploadId" in self.query:
            return self._continue_upload(self.query["uploadId"])
        if "delete" in self.query:
            return _result("Delete", "".join(map(self._delete_in_bulk, re.findall("<Key>(.*?)</Key>", self.body.decode()))))
        if self.command == "DELETE":
            is_missing = objects.pop(self.key, None) is None
            return _error(404, "NoSuchKey") if is_missing and self.server.rules.reports_missing_on_delete else (204, b"", {})
        if self.command == "PUT":
            objects[self.key] = Object(self.body, kept)
            return 200, b"", {}
        return self._read() if self.key else self._list()

    def _delete_in_bulk(self, key: str) -> str:
        if self.server.is_locked(key):
            return f"<Error><Key>{key}</Key><Code>{self.server.rules.lock_error[1]}</Code><Message>locked</Message></Error>"
        self.server.objects.pop(key, None)
        return f"<Deleted><Key>{key}</Key></Deleted>"

    def _continue_upload(self, upload: str) -> Reply:
        if upload not in self.server.uploads:
            return _error(404, "NoSuchUpload")
        if self.command == "PUT":
            self.server.uploads[upload][1][int(self.query["partNumber"])] = self.body
            return 200, b"", {}
        headers, parts = self.server.uploads.pop(upload)
        if self.command == "DELETE":
            return 204, b"", {}
        self.server.objects[self.key] = Object(b"".join(parts[number] for number in sorted(parts)), headers)
        return _result("CompleteMultipartUpload", "<ETag>0</ETag>")

    def _read(self) -> Reply:
        found, span = self.server.objects.get(self.key), self.headers.get("range", "")
        if found is None:
            return _error(404, "NoSuchKey")
        if self.command == "GET":
            download = f"{self.key} {span}".strip()
            if self.server.throttles(download):
                return _error(503, "SlowDown")
            self.server.downloads.append(download)
        modified = found.modified.timestamp()
        headers = {**found.headers, "last-modified": self.date_time_string(modified), "etag": f'"{modified}"'}
        if not span:
            return 200, found.content, headers
        first, last = map(int, re.findall(r"\d+", span))
        part = found.content[first : last + 1]
        if not part:
            return _error(416, "InvalidRange")
        return 206, part, {**headers, "content-range": f"bytes {first}-{first + len(part) - 1}/{len(found.content)}"}

    def _list(self) -> Reply:
        prefix, after = self.query.get("prefix", ""), self.query.get("continuation-token", self.query.get("start-after", ""))
        rows = {}
        for key, found in self.server.objects.items():
            if not key.startswith(prefix):
                continue
            if "delimiter" in self.query and (slash := key.find("/", len(prefix))) >= 0:
                rows[key[: slash + 1]] = f"<CommonPrefixes><Prefix>{key[: slash + 1]}</Prefix></CommonPrefixes>"
            else:
                details = f"<Size>{len(found.content)}</Size><LastModified>{found.modified.isoformat()}</LastModified>"
                rows[key] = f"<Contents><Key>{key}</Key>{details}</Contents>"
        keys = sorted(key for key in rows if key > after)
        more = f"<NextContinuationToken>{keys[_PAGE_KEYS - 1]}</NextContinuationToken>" if len(keys) > _PAGE_KEYS else ""
        return _result("ListBucket", "".join(sorted(rows[key] for key in keys[:_PAGE_KEYS])) + more)
