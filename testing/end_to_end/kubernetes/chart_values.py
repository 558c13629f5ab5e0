"""Scenarios for the chart's values. Each is a function of a release that is not installed yet."""

import http.client
import socket
import ssl
from pathlib import Path

from control_plane import Object
from processes import fails, rejected, run, wait_for
from pymongo.errors import OperationFailure, ServerSelectionTimeoutError
from release import NAME, Release
from writer import writes

USERS = ("auth.usernames={app,reports}", "auth.databases={shop,sales}")
METRICS = ("metrics.enabled=true", "metrics.serviceMonitor.enabled=true")
# Accepts any ServiceMonitor; the real definition belongs to the Prometheus operator.
SERVICE_MONITORS: Object = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {
        "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"plural": "servicemonitors", "kind": "ServiceMonitor"},
        "versions": [{"name": "v1", "served": True, "storage": True,
                      "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}],
    },
}


def defaults(release: Release) -> None:
    release.apply()
    assert fails(release.client().test.items.find_one, OperationFailure)
    root, secrets, pods = release.root(), release.secrets(), release.members()
    assert len(root.admin.command("hello")["hosts"]) == 3

    release.apply("extraFlags={--slow-ms=500}")
    assert (release.secrets(), release.members()) == (secrets, pods)
    root.test.writes.insert_one({})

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


def users(release: Release) -> None:
    """The first installation times out, and the upgrade completes it."""
    with rejected(f"{NAME}-wait"):
        release.apply(*USERS, "auth.rootUser=admin", "auth.passwords={p@ss/w:rd $(A),second}", "extraEnvVarsSecret=late",
                      options=("--timeout=15s",))
    release.create_secret("late", {"A": "a"})
    release.apply()
    for user, password, own, other in (("app", "p@ss/w:rd $(A)", "shop", "sales"), ("reports", "second", "sales", "shop")):
        client = release.client(username=user, password=password, authSource=own)
        client[own].items.insert_one({})
        assert fails(client[other].items.find_one, OperationFailure)
    assert f"{NAME}-bootstrap" not in release.api.objects(release.namespace, "configmaps")
    with rejected("cannot change"):
        release.apply("auth.usernames={app,other}")


def scrape(release: Release, ordinal: int | str, with_token: bool) -> tuple[int, str]:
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

    connection = http.client.HTTPConnection(pod["status"]["podIP"], port)
    connection.sock = socket.create_connection((pod["status"]["podIP"], port), timeout=30)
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


def pod_additions(release: Release) -> None:
    release.kubectl("create", "configmap", "db-settings", "--from-literal=B=b", "--from-literal=cstore.toml=slow_ms = 321")
    release.create_secret("variables", {"C": "c"})
    release.apply(options=(f"--values={Path(__file__).with_name('pod_additions.yaml')}",))
    pod = f"{NAME}-0"
    script = "print(process.env.A + process.env.B + process.env.C)"
    assert release.kubectl("exec", pod, "--", "cstore", "shell", "--nodb", "--eval", script).strip() == "dbbc"
    assert release.root().admin.command("profile", -1)["slowms"] == 321
    assert "initialized /volume/unused" in release.kubectl("logs", pod, "--container=first")
    wait_for("the sidecar", lambda: "beside" in release.kubectl("logs", pod, "--container=beside"))
    account = release.object("pod", pod)["spec"]["serviceAccountName"]
    assert release.object("serviceaccount", account)["metadata"]["annotations"]["role"] == "backup"


def ipv6(release: Release) -> None:
    release.apply("enableIPv6=true", "tls.enabled=true", *USERS, *METRICS)
    assert all(":" in it["ip"] for it in release.object("pod", f"{NAME}-0")["status"]["podIPs"])
    check_metrics(release)
    with writes(release.root(tlsCAFile=release.ca_file())):
        release.apply("podAnnotations.a=b")
        release.roll()
