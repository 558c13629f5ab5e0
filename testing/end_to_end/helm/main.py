"""Checks the Helm chart; see run.sh. Each scenario is a function of a release that is not installed yet."""

import http.client
import os
import socket
import ssl
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from control_plane import Object, control_plane, run, wait_for
from kubelet import PORTS, address
from pymongo.errors import OperationFailure, ServerSelectionTimeoutError
from release import CHART, HELM, NAME, Release, rejected, settings, writes

USERS = ("auth.usernames={app,reports}", "auth.databases={shop,sales}")
METRICS = ("metrics.enabled=true", "metrics.serviceMonitor.enabled=true")
VALID = [
    (),
    (*USERS, "tls.enabled=true", "metrics.enabled=true", "persistence.storageClass=-", "persistence.annotations.a=b"),
    ("auth.enabled=false", "persistence.enabled=false", "replicaCount=1", "podAntiAffinityPreset=soft", "bootstrap=false"),
    ("image.registry=registry.example", "image.pullSecrets={a}", "nodeSelector.a=b", "tolerations[0].operator=Exists",
     "priorityClassName=a", "podLabels.a=b", "podAnnotations.a=b", "arbiter.enabled=false",
     "podSecurityContext.enabled=false", "containerSecurityContext.enabled=false", "fullnameOverride=a", "replicaCount=7",
     "affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=a"),
]
# Each with a part of its error message.
INVALID = {
    "architecture=standalone": "architecture",
    "replicaCount=2": "replicaCount",
    "arbiter.enabled=true": "arbiter",
    "externalAccess.enabled=true": "externalAccess",
    "persistence.existingClaim=a": "existingClaim",
    "global.storageClass=a": "storageClass",
    "tls.mTLS.enabled=true": "mTLS",
    "updateStrategy.type=RollingUpdate": "OnDelete",
    "auth.replicaSetKey=short": "replicaSetKey",
    "auth.usernames={a}": "same length",
    "auth.passwords={a}": "as long as",
    "auth.enabled=false,auth.rootPassword=a": "need auth.enabled",
    "auth.existingSecret=a,auth.rootPassword=a": "remove them",
    f"auth.existingSecret={NAME}": "own Secret",
    ",".join(("auth.existingSecret=a", *USERS)): "one entry",
    "tls.certificateSecret=a": "need tls.enabled",
    "tls.enabled=true,tls.existingSecret=a": "cannot read",
    "tls.enabled=true,tls.existingSecret=a,tls.certificateSecret=a": "either",
    "metrics.serviceMonitor.enabled=true": "needs metrics.enabled",
}
# Accepts any ServiceMonitor; the real definition belongs to the Prometheus operator.
SERVICE_MONITORS: Object = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {
        "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"plural": "servicemonitors", "kind": "ServiceMonitor"},
        "versions": [{"name": "v1", "served": True, "storage": True,
                      "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}],
    },
}


def fails(action: Callable[[], object], error: type[Exception]) -> bool:
    try:
        action()
    except error:
        return True
    return False


def rendering(release: Release) -> None:
    version = run(os.environ["CSTORE"], "--version").split()[1]
    assert f"appVersion: {version}\n" in (CHART / "Chart.yaml").read_text()
    manifests = release.directory / "manifests.yaml"
    for values in VALID:
        run(HELM, "lint", "--strict", CHART, *settings(values))
        manifests.write_text(run(HELM, "template", "db", CHART, *settings(values)))
        run("kubernetes-validate", "--quiet", "--strict", manifests)
    for value, reason in INVALID.items():
        with rejected(reason):
            run(HELM, "template", "db", CHART, f"--set={value}")


def defaults(release: Release) -> None:
    release.apply()
    assert fails(release.client().test.items.find_one, OperationFailure)
    root, secrets, pods = release.root(), release.secrets(), release.members()
    assert len(root.admin.command("hello")["hosts"]) == 3

    release.apply("extraFlags={--slow-ms=500}")
    assert (release.secrets(), release.members()) == (secrets, pods)
    with writes(root):
        release.roll()
    assert not set(pods.values()) & set(release.members().values())

    for value, reason in {
        "auth.rootPassword=another": "differs",
        f"auth.replicaSetKey={'k' * 32}": "differs",
        "auth.enabled=false": "cannot change",
        ",".join(USERS): "cannot change",
        "replicaCount=1": "lose the quorum",
        "tls.enabled=true": "allowTLS",
    }.items():
        with rejected(reason):
            release.apply(value)

    stored = root.test.writes.count_documents({})
    root.close()
    release.uninstall()
    release.apply()
    release.wait_until_ready()
    assert release.secrets() == secrets and release.root().test.writes.count_documents({}) == stored


def lost_volume(release: Release) -> None:
    """The first pod must rejoin instead of creating a second cluster, and a rollout must wait for it."""
    release.apply(options=("--wait",))
    root, first = release.root(), f"{NAME}-0"
    with writes(root):
        release.kubelet.held.add(first)
        release.kubectl("delete", "persistentvolumeclaim", f"datadir-{first}", "--wait=false")
        release.kubectl("delete", "pod", first)
        wait_for("the disruption budget", lambda: release.object("pdb", NAME)["status"]["disruptionsAllowed"] == 0)
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"{NAME}-2"}}
        path = f"/api/v1/namespaces/{release.namespace}/pods/{NAME}-2/eviction"
        assert fails(lambda: release.api.call("POST", path, eviction), OSError)
        release.kubelet.held.clear()
        release.wait_until_ready()
    host = release.uri.removeprefix("mongodb://").split(",")[0]
    release.uri = f"mongodb://{host}/?directConnection=true&readPreference=nearest"
    assert len(release.root().admin.command("hello")["hosts"]) == 3
    assert release.root().test.writes.count_documents({}) == root.test.writes.count_documents({})


def users(release: Release) -> None:
    """The first installation times out, and the upgrade completes it."""
    release.kubelet.held.add(f"{NAME}-0")
    with rejected(f"{NAME}-wait" if "v4" in run(HELM, "version") else "timed out"):
        release.apply(*USERS, "auth.rootUser=admin", "auth.passwords={p@ss/w:rd $(A),second}", options=("--timeout=3s",))
    release.kubelet.held.clear()
    release.apply()
    for user, password, own, other in (("app", "p@ss/w:rd $(A)", "shop", "sales"), ("reports", "second", "sales", "shop")):
        client = release.client(username=user, password=password, authSource=own)
        client[own].items.insert_one({})
        assert fails(client[other].items.find_one, OperationFailure)
    assert not release.api.objects(release.namespace, "configmaps")
    with rejected("cannot change"):
        release.apply("auth.usernames={app,other}")


def scrape(release: Release, ordinal: int, with_token: bool) -> tuple[int, str]:
    """Requests the metrics as the ServiceMonitor tells Prometheus to."""
    monitor, service = release.object("servicemonitor", NAME)["spec"], release.object("service", f"{NAME}-metrics")
    assert monitor["selector"]["matchLabels"].items() <= service["metadata"]["labels"].items()
    endpoint, pod = monitor["endpoints"][0], release.object("pod", f"{NAME}-{ordinal}")
    assert service["spec"]["selector"].items() <= pod["metadata"]["labels"].items()
    target = next(it["targetPort"] for it in service["spec"]["ports"] if it["name"] == endpoint["port"])
    port = next(it["containerPort"] for it in pod["spec"]["containers"][0]["ports"] if it["name"] == target)

    # Read before connecting, because the member closes a connection that sends no request for 5 s.
    secrets = release.secrets()

    def secret(reference: Object) -> str:
        return secrets[reference["name"]][reference["key"]]

    connection = http.client.HTTPConnection(address(ordinal))
    connection.sock = socket.create_connection((address(ordinal), PORTS[port]), timeout=30)
    if endpoint.get("scheme") == "https":
        context = ssl.create_default_context(cadata=secret(endpoint["tlsConfig"]["ca"]["secret"]))
        connection.sock = context.wrap_socket(connection.sock, server_hostname=endpoint["tlsConfig"]["serverName"])
    headers = {"Authorization": f"Bearer {secret(endpoint['authorization']['credentials'])}"} if with_token else {}
    connection.request("GET", endpoint["path"], headers=headers)
    with connection.getresponse() as reply:
        return reply.status, reply.read().decode()


def check_metrics(release: Release) -> None:
    for ordinal in range(3):
        assert "cstore_is_primary" in scrape(release, ordinal, with_token=True)[1]
    assert scrape(release, 0, with_token=False)[0] == 401


def tls(release: Release) -> None:
    release.apply("tls.enabled=true", *USERS, *METRICS)
    secrets = release.secrets()
    password = secrets[NAME]["mongodb-passwords"].split(",")[0]
    release.client(username="app", password=password, authSource="shop", tlsCAFile=release.ca_file()).shop.items.insert_one({})
    check_metrics(release)
    release.apply()
    assert release.secrets() == secrets

    # Renewal: a new certificate from the same CA.
    release.kubectl("delete", "secret", f"{NAME}-tls")
    release.apply("podAnnotations.certificate=renewed")
    old, new = secrets[f"{NAME}-tls"], release.secrets()[f"{NAME}-tls"]
    assert old["ca.crt"] == new["ca.crt"] and old["tls-combined.pem"] != new["tls-combined.pem"]
    with writes(release.root(tlsCAFile=release.ca_file())):
        release.roll()
    release.uri = release.uri.replace("&tls=true", "")
    assert fails(release.root(serverSelectionTimeoutMS=1000).test.items.find_one, ServerSelectionTimeoutError)


def existing_secrets(release: Release) -> None:
    """Also enables TLS on a running cluster, first with the user's CA and then with the user's certificate."""
    release.create_secret("mine", {"mongodb-root-password": "a", "mongodb-passwords": "b", "mongodb-replica-set-key": "k" * 32})
    release.apply("auth.existingSecret=mine", "auth.usernames={app}", "auth.databases={shop}", *METRICS)
    with release.client(username="app", password="b", authSource="shop") as client:
        client.shop.items.insert_one({})
    check_metrics(release)

    key = release.directory / "ca.key"
    ca = run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=mine", "-keyout", key)
    release.create_secret("my-ca", {"mongodb-ca-cert": ca, "mongodb-ca-key": key.read_text()})
    with release.client(username="root", password="a") as client, writes(client):
        release.apply("tls.enabled=true", "tls.mode=allowTLS", "tls.existingSecret=my-ca")
        release.roll()
    assert release.secrets()[f"{NAME}-tls"]["ca.crt"] == ca
    with rejected("not from the CA"):
        release.apply("tls.existingSecret=")
    release.create_secret("my-certificate", release.secrets()[f"{NAME}-tls"])
    with writes(release.client(username="root", password="a", tlsCAFile=release.ca_file())):
        release.apply("tls.mode=requireTLS", "tls.existingSecret=", "tls.certificateSecret=my-certificate")
        release.roll()
    check_metrics(release)


def single_member(release: Release) -> None:
    release.apply("replicaCount=1", "auth.enabled=false", "persistence.enabled=false")
    with writes(release.client()):
        release.apply("replicaCount=3")
        release.wait_until_ready()
        release.roll()
    assert len(release.client().admin.command("hello")["hosts"]) == 3


SCENARIOS = {it.__name__: it for it in (rendering, defaults, lost_volume, users, tls, existing_secrets, single_member)}


def main() -> None:
    names = sys.argv[1:] or list(SCENARIOS)
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"usage: run.sh [SCENARIO...], from {', '.join(SCENARIOS)}")
    with tempfile.TemporaryDirectory() as temporary, control_plane(Path(temporary)) as api:
        api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", SERVICE_MONITORS)
        for name in names:
            started, directory = time.monotonic(), Path(temporary, name)
            try:
                with Release(api, name.replace("_", "-"), directory) as release:
                    SCENARIOS[name](release)
                    assert not release.kubelet.failed, f"containers failed in {release.kubelet.failed}"
            except Exception:
                for log in sorted(directory.glob("*/*.log"), key=os.path.getmtime):
                    print(f"--- {log.relative_to(directory)}", *log.read_text().splitlines()[-8:], sep="\n")
                raise
            print(f"{name}: ok ({time.monotonic() - started:.0f} s)", flush=True)


if __name__ == "__main__":
    main()
