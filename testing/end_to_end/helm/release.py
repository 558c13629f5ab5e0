"""One Helm release in a namespace of its own, and the clients that a user would point at it."""

import base64
import contextlib
import itertools
import json
import os
import re
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

from control_plane import Api, CommandError, Object, run, wait_for
from kubelet import Kubelet, with_local_ports
from pymongo import MongoClient

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "deploy/helm"
HELM = os.environ.get("HELM", "helm")
NAME = "db-cstore"


def settings(values: tuple[str, ...]) -> list[str]:
    return [f"--set={value}" for value in values]


@contextlib.contextmanager
def rejected(reason: str) -> Iterator[None]:
    try:
        yield
    except CommandError as error:
        assert reason in error.output, f"expected {reason!r}: {error}"
    else:
        raise AssertionError(f"not rejected: {reason}")


class Release:
    def __init__(self, api: Api, namespace: str, directory: Path) -> None:
        self.api, self.namespace, self.directory = api, namespace, directory
        self.kubelet = Kubelet(api, namespace, directory)
        self.cleanup = contextlib.ExitStack()
        self.uri = ""

    def __enter__(self) -> "Release":
        self.directory.mkdir()
        # The API server rejects any pod that the strictest Pod Security Standard forbids.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace, "labels": labels}})
        self.kubelet.start()
        self.cleanup.callback(self.kubelet.stop)
        resolve = socket.getaddrinfo

        def resolve_member(host: str, *arguments: Any, **options: Any) -> Any:
            return resolve(host if host.startswith("127.") else self.kubelet.hosts()[host], *arguments, **options)

        self.cleanup.enter_context(mock.patch("socket.getaddrinfo", resolve_member))
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()

    def helm(self, *arguments: str | Path) -> str:
        return run(HELM, f"--namespace={self.namespace}", *arguments)

    def kubectl(self, *arguments: str) -> str:
        return run("kubectl", f"--namespace={self.namespace}", *arguments)

    def apply(self, *values: str, options: tuple[str, ...] = ()) -> None:
        """Installs or upgrades, keeping the earlier values, and takes the connection string from the notes."""
        notes = self.helm("upgrade", "--install", "--reuse-values", "--timeout=90s", *options, "db", CHART, *settings(values))
        self.uri = with_local_ports(re.findall(r"mongodb://\S+", notes)[0])

    def uninstall(self) -> None:
        self.helm("uninstall", "db")
        wait_for("the pods to stop", lambda: not self.members())

    def roll(self) -> str:
        return run("env", f"STATEFULSET={NAME}", "sh", ROOT / "deploy/kubernetes/roll.sh", f"--namespace={self.namespace}")

    def members(self) -> dict[str, str]:
        """Each pod's uid."""
        pods = self.api.objects(self.namespace, "pods")
        return {name: pod["metadata"]["uid"] for name, pod in pods.items() if re.fullmatch(rf"{NAME}-\d", name)}

    def wait_until_ready(self, count: int = 3) -> None:
        def ready() -> int:
            pods = self.api.objects(self.namespace, "pods").values()
            return sum(it["status"] == "True" for pod in pods for it in pod["status"].get("conditions", []) if it["type"] == "Ready")

        wait_for(f"{count} ready members", lambda: ready() == count)

    def secrets(self) -> dict[str, dict[str, str]]:
        return {
            name: {key: base64.b64decode(value).decode() for key, value in secret["data"].items()}
            for name, secret in self.api.objects(self.namespace, "secrets").items()
            if secret["type"] == "Opaque"
        }

    def create_secret(self, name: str, data: dict[str, str]) -> None:
        self.api.call("POST", f"/api/v1/namespaces/{self.namespace}/secrets", {"metadata": {"name": name}, "stringData": data})

    def ca_file(self, secret: str = f"{NAME}-tls") -> str:
        path = self.directory / "ca.crt"
        path.write_text(self.secrets()[secret]["ca.crt"])
        return str(path)

    def client(self, **options: Any) -> MongoClient[Object]:
        return self.cleanup.enter_context(MongoClient(self.uri, **options))

    def root(self, **options: Any) -> MongoClient[Object]:
        return self.client(username="root", password=self.secrets()[NAME]["mongodb-root-password"], **options)

    def object(self, kind: str, name: str) -> Object:
        return dict(json.loads(self.kubectl("get", kind, name, "--output=json")))


@contextlib.contextmanager
def writes(client: MongoClient[Object]) -> Iterator[None]:
    """Inserts throughout the block. No insert may fail, and each must be stored afterwards."""
    collection = client.test.writes
    collection.drop()
    stopping = threading.Event()

    def insert() -> list[int]:
        numbers = itertools.takewhile(lambda _: not stopping.wait(0.005), itertools.count())
        return [collection.insert_one({"_id": number}).inserted_id for number in numbers]

    with ThreadPoolExecutor() as pool:
        inserting = pool.submit(insert)
        try:
            yield
        finally:
            stopping.set()
    acknowledged = inserting.result()
    assert acknowledged and [it["_id"] for it in collection.find().sort("_id")] == acknowledged
    print(f"  {len(acknowledged)} acknowledged writes, none failed or lost", flush=True)
