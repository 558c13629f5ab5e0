"""A real Kubernetes API server with etcd and the controllers that the chart depends on, on loopback. It has no nodes."""

import contextlib
import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

Object = dict[str, Any]

SERVER = "https://127.0.0.1:31443"
ETCD = "http://127.0.0.1:31379"
CONTROLLERS = "statefulset,job,disruption,garbagecollector,pvc-protection"
POLL_SECONDS = 0.1
TIMEOUT_SECONDS = 120


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(POLL_SECONDS)


def run(*command: str | Path) -> str:
    result = subprocess.run(command, input="", capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    if result.returncode != 0:
        raise CommandError(f"{' '.join(map(str, command))}\n{result.stdout}{result.stderr}", result.stdout + result.stderr)
    return result.stdout


class CommandError(Exception):
    def __init__(self, message: str, output: str) -> None:
        super().__init__(message)
        self.output = output


class Api:
    def __init__(self, certificate: Path, token: str) -> None:
        self.context = ssl.create_default_context(cafile=certificate)
        self.token = token

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(SERVER + path, json.dumps(body).encode() if body else None, headers, method=method)
        with urllib.request.urlopen(request, context=self.context, timeout=30) as reply:
            return dict(json.load(reply))

    def objects(self, namespace: str, plural: str, group: str = "api/v1") -> dict[str, Object]:
        items = self.call("GET", f"/{group}/namespaces/{namespace}/{plural}")["items"]
        return {item["metadata"]["name"]: item for item in items}

    def is_up(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(self.call("GET", "/api/v1/namespaces/default"))
        return False


@contextlib.contextmanager
def background(directory: Path, *command: str) -> Iterator[None]:
    with open(directory / f"{command[0]}.out", "w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield
        finally:
            process.kill()


@contextlib.contextmanager
def control_plane(directory: Path) -> Iterator[Api]:
    """Also points KUBECONFIG at it."""
    certificate, key, token = directory / "api.crt", directory / "api.key", secrets.token_hex()
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=api", "-addext", "subjectAltName=IP:127.0.0.1",
        "-keyout", key, "-out", certificate)
    (directory / "tokens").write_text(f"{token},admin,admin,system:masters\n")
    config = directory / "kubeconfig"
    config.touch(0o600)
    config.write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(certificate)}}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
    }))
    os.environ.update(KUBECONFIG=str(config), KUBECACHEDIR=str(directory / "cache"))
    api = Api(certificate, token)
    with (
        background(directory, "etcd", f"--data-dir={directory}/etcd", f"--listen-client-urls={ETCD}",
                   f"--advertise-client-urls={ETCD}", "--listen-peer-urls=http://127.0.0.1:31380"),
        background(directory, "kube-apiserver", f"--etcd-servers={ETCD}", "--bind-address=127.0.0.1", "--secure-port=31443",
                   "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", f"--token-auth-file={directory}/tokens",
                   f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}", "--authorization-mode=RBAC",
                   f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
                   f"--service-account-issuer={SERVER}", "--disable-admission-plugins=ServiceAccount"),
    ):
        wait_for("the API server", api.is_up)
        with background(directory, "kube-controller-manager", f"--kubeconfig={config}", f"--controllers={CONTROLLERS}",
                        "--leader-elect=false", "--secure-port=0"):
            yield api
