"""One Helm release in a namespace of its own, with a user's terminal and clients."""

import base64
import contextlib
import json
import re
from pathlib import Path
from typing import Any

from cluster import Cluster
from control_plane import Object
from manual import ROOT, code_block
from processes import STATE, CommandError, rejected, run, wait_for
from pymongo import MongoClient

CHART = ROOT / "deploy/helm"
NAME = "db-cstore"
# Lets several releases share the nodes, which have no registry.
TEST_VALUES = ("resources.requests.cpu=200m", "resources.requests.memory=256Mi", "image.pullPolicy=Never")


class Release:
    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self.cluster, self.api, self.namespace, self.directory = cluster, cluster.api, namespace, STATE / namespace
        self.cleanup = contextlib.ExitStack()
        self.uri = ""

    def __enter__(self) -> "Release":
        self.directory.mkdir()
        (self.directory / "deploy").symlink_to(ROOT / "deploy")
        self.api.write_kubeconfig(self.directory / "kubeconfig", self.namespace)
        self.create_namespace()
        return self

    def __exit__(self, *_: object) -> None:
        self.cleanup.close()
        self.api.call("DELETE", f"/api/v1/namespaces/{self.namespace}")

    def create_namespace(self) -> None:
        # The API server rejects any pod that the strictest Pod Security Standard forbids.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.call("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace, "labels": labels}})

    def run(self, *command: str | Path) -> str:
        """Also takes the connection string from Helm's notes."""
        output = run("env", f"--chdir={self.directory}", f"KUBECONFIG={self.directory}/kubeconfig", *command)
        if notes := re.search(r"Connection string:\s+(\S+)", output):
            self.uri = notes[1]
        return output

    def follow(self, heading: str, block: int = 0, edits: dict[str, str] | None = None, **variables: str) -> str:
        """Runs a block of the manual as written, apart from `edits`, after the block that defines its shell functions."""
        script = code_block("Administer", 0) + code_block(heading, block)
        for old, new in (edits or {}).items():
            script = script.replace(old, new)
        return self.run(*(f"{name}={value}" for name, value in variables.items()), "bash", "-euo", "pipefail", "-c", script)

    def assert_stops(self, heading: str, block: int, reason: str, **variables: str) -> None:
        """The block must fail and delete no pod or claim, even in a shell that continues after errors, as a terminal does."""
        listing = ("get", "pods,pvc", "--selector=app.kubernetes.io/component=member",
                   "--output=jsonpath={.items[*].metadata.uid}{.items[*].metadata.deletionTimestamp}")
        before, script = self.kubectl(*listing), code_block("Administer", 0) + code_block(heading, block)
        with rejected(reason):
            self.run(*(f"{name}={value}" for name, value in variables.items()), "bash", "-c", script)
        assert self.kubectl(*listing) == before

    def kubectl(self, *arguments: str) -> str:
        return self.run("kubectl", *arguments)

    def apply(self, *values: str, options: tuple[str, ...] = (), chart: Path = CHART) -> None:
        """Installs or upgrades, keeping the earlier values."""
        settings = [f"--set={value}" for value in (*TEST_VALUES, *values)]
        self.run("helm", "upgrade", "--install", "--reuse-values", *options, "db", chart, *settings)

    def uninstall(self) -> None:
        self.run("helm", "uninstall", "db")
        wait_for("the pods to stop", lambda: not self.members())

    def roll(self) -> str:
        return self.run(f"STATEFULSET={NAME}", "sh", "deploy/kubernetes/roll.sh")

    def diagnosis(self) -> str:
        text = self.kubectl("get", "pods,pvc", "--output=wide") + self.kubectl("events", "--types=Warning")[-1500:]
        for pod in self.api.objects(self.namespace, "pods"):
            with contextlib.suppress(CommandError):
                lines = [line for line in self.kubectl("logs", pod).splitlines(keepends=True) if "Slow query" not in line]
                text += f"--- {pod}\n" + "".join(lines[-12:])
        return text

    def members(self) -> dict[str, str]:
        """Each pod's uid."""
        pods = self.api.objects(self.namespace, "pods")
        return {name: pod["metadata"]["uid"] for name, pod in pods.items() if re.fullmatch(rf"{NAME}-(arbiter-)?\d", name)}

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
