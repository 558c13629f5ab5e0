"""The API server, etcd, the controllers and the scheduler, on the sandbox's loopback. There is no cloud provider."""

import contextlib
import json
import secrets
import ssl
import urllib.request
from pathlib import Path
from typing import Any

from processes import STATE, run, start, wait_for

Object = dict[str, Any]

SERVER = "https://127.0.0.1:6443"
ETCD = "http://127.0.0.1:2379"
CERTIFICATE, KEY, KUBECONFIG = STATE / "api.crt", STATE / "api.key", STATE / "kubeconfig"


class Api:
    def __init__(self, token: str) -> None:
        self.context = ssl.create_default_context(cafile=CERTIFICATE)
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

    def write_kubeconfig(self, path: Path, namespace: str) -> None:
        path.touch(0o600)
        path.write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(CERTIFICATE)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
        }))

    def is_up(self) -> bool:
        with contextlib.suppress(OSError), urllib.request.urlopen(f"{SERVER}/readyz", context=self.context, timeout=30):
            return True
        return False


def start_control_plane(address: str, services: str) -> Api:
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=api", "-addext", "subjectAltName=IP:127.0.0.1",
        "-keyout", KEY, "-out", CERTIFICATE)
    api = Api(secrets.token_hex())
    (STATE / "tokens").write_text(f"{api.token},admin,admin,system:masters\n")
    api.write_kubeconfig(KUBECONFIG, "default")
    start("etcd", "etcd", f"--data-dir={STATE}/etcd", f"--listen-client-urls={ETCD}", f"--advertise-client-urls={ETCD}",
          "--listen-peer-urls=http://127.0.0.1:2380")
    start("kube-apiserver", "kube-apiserver", f"--etcd-servers={ETCD}", "--bind-address=127.0.0.1",
          f"--advertise-address={address}", f"--service-cluster-ip-range={services}", "--endpoint-reconciler-type=none",
          f"--token-auth-file={STATE}/tokens", f"--tls-cert-file={CERTIFICATE}", f"--tls-private-key-file={KEY}",
          "--authorization-mode=RBAC", f"--service-account-key-file={KEY}", f"--service-account-signing-key-file={KEY}",
          f"--service-account-issuer={SERVER}", "--kubelet-preferred-address-types=InternalIP")
    wait_for("the API server", api.is_up)
    options = (f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0")
    start("kube-controller-manager", "kube-controller-manager", *options, f"--root-ca-file={CERTIFICATE}",
          f"--flex-volume-plugin-dir={STATE}/plugins")
    start("kube-scheduler", "kube-scheduler", *options)
    return api
