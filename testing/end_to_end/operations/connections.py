"""Troubleshooting: "Connections fail" and "Reset a lost password"."""

import secrets
import urllib.request
from pathlib import Path

import manual
import tomllib
from faults import fails
from manual import covers
from harness import Document
from members import Cluster, Member, eventually
from pymongo import MongoClient

_NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
_HOSTS = "IP:127.0.0.11,IP:127.0.0.12,IP:127.0.0.13"
_NO_TLS: Document = {"tls_mode": None, "tls_certificate_key_file": None, "tls_ca_file": None}


def _authority(cluster: Cluster, name: str, days: int = 365) -> None:
    cluster.sh(f"openssl req -x509 {_NEW_KEY} -days {days} -subj /CN={name} -keyout {name}.key -out {name}.pem")


def _issue(
    cluster: Cluster, file: str, ca: str = "ca", unit: str = "members", hosts: str = _HOSTS, days: int = 365, clock: str = "+0"
) -> None:
    cluster.sh(f"""
        openssl req {_NEW_KEY} -subj /OU={unit}/CN=db -keyout new.pem -out new.csr
        faketime -f {clock} openssl x509 -req -in new.csr -CA {ca}.pem -CAkey {ca}.key -CAcreateserial -days {days} \\
            -extfile <(echo subjectAltName={hosts}) >> new.pem
        mv new.pem {file}
    """)


def _require_tls(cluster: Cluster) -> None:
    _authority(cluster, "ca")
    _issue(cluster, "member.pem")
    cluster.reconfigure(tls_mode="allow", tls_certificate_key_file="member.pem", tls_ca_file="ca.pem")
    cluster.disconnect()
    cluster.uri_options = "&tls=true&tlsCAFile=ca.pem"
    cluster.reconfigure(tls_mode="require")


def _reported(cluster: Cluster, text: str) -> None:
    eventually(text, lambda: any(text in member.log() for member in cluster.members))


@covers("Server selection timeout", "Authentication failed", "keyfile authentication, has no key file")
def names_passwords_and_keys(cluster: Cluster) -> None:
    leader, follower, _ = cluster.by_role()
    wrong_name = cluster.uri("").replace("=cstore", "=rs0")
    with MongoClient[Document](wrong_name, serverSelectionTimeoutMS=1000) as client, fails(text="Timeout"):
        client.admin.command("ping")
    for password, source in [("outdated", "admin"), (cluster.password, "shop")]:
        with leader.client(username="admin", password=password, authSource=source) as client, fails(text="Authentication failed"):
            client.admin.command("ping")
        leader.logs(f'for user "admin@{source}": wrong password, or no such user')
    token = {"Authorization": f"Bearer {Path('admin.token').read_text()}"}
    request = urllib.request.Request(f"http://{leader.host}:28017/metrics", headers=token)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as metrics:
        assert b"\ncstore_auth_failures_total 2\n" in metrics.read()

    Path("other.key").write_text(secrets.token_hex(32))
    for key_file, text in [("other.key", "keyfile authentication failed"), (None, "has no key file")]:
        follower.restart(key_file=key_file)
        _reported(cluster, text)
    # Asked through the member that is cut off, the command still takes the majority's view.
    follower.logs("serves clients")
    [problem] = cluster.finds("unreachable", uri=f"mongodb://admin@{follower.address}")["problems"]
    assert problem["members"] == [cluster.id_of(follower)], problem
    follower.restart()
    cluster.is_healthy()


@covers(
    "requires TLS; add tls=true",
    "is not signed by a trusted CA",
    "certificate is for A, not for B",
    "has expired",
    "is not a member certificate",
    "this cluster requires TLS, does not accept TLS",
    "certificate_expiry",
    "ca_expiry",
)
def certificates(cluster: Cluster) -> None:
    _require_tls(cluster)
    cluster.is_healthy()
    last = cluster.members[2]
    cluster.sh(f"cstore status --uri mongodb://admin@{last.address}", "requires TLS; add tls=true", code=1)

    faulty: list[tuple[Document, str]] = [
        ({"hosts": "DNS:other.example"}, f"certificate is for other.example, not for {last.host}"),
        ({"unit": "clients"}, "is not a member certificate"),
    ]
    last.settings["tls_certificate_key_file"] = "own.pem"
    for options, text in faulty:
        _issue(cluster, "own.pem", **options)
        last.restart()
        _reported(cluster, text)
        _issue(cluster, "own.pem")
        cluster.wait_until_whole()

    _issue(cluster, "own.pem", days=1, clock="-2d")
    last.restart()
    last.exits("has expired")
    _issue(cluster, "own.pem", days=5)
    last.start()
    assert cluster.finds("certificate_expiry")["problems"][0]["members"] == [3]

    _authority(cluster, "other", days=2)
    _issue(cluster, "own.pem", ca="other")
    last.restart(tls_ca_file="other.pem")
    _reported(cluster, "is not signed by a trusted CA")
    cluster.sh("cat ca.pem other.pem > both && cp both copy && mv both ca.pem && mv copy other.pem")
    assert cluster.finds("ca_expiry")["problems"][0]["members"] == [3]

    last.restart(**_NO_TLS)
    _reported(cluster, "does not accept TLS")
    _reported(cluster, "this cluster requires TLS")
    for member in cluster.members[:2]:
        member.restart(tls_mode="allow")
    cluster.uri_options = ""
    cluster.wait_until_whole()


def _reset_password(cluster: Cluster, member: Member, is_configured: bool) -> None:
    settings, commands = manual.blocks("operations/troubleshooting", "Reset a lost password")
    if cluster.uri_options:
        commands = commands.replace("27017'", "27017/?tls=true&tlsCAFile=ca.pem&tlsAllowInvalidHostnames=true'")
    cluster.disconnect()
    cluster.password = secrets.token_hex(16)
    Path("admin.password").write_text(cluster.password)
    member.restart(**tomllib.loads(settings))
    member.wait_until_ready()
    if is_configured:
        cluster.sh("".join(commands.splitlines(True)[::2]), "the leader must run without --auth", code=1)
        with MongoClient[Document]("127.0.0.1", directConnection=True) as local:

            def takes_over() -> bool:
                primary = local.admin.command("hello").get("primary")
                for leader in (it for it in cluster.members if it.address == primary and it is not member):
                    leader.restart()
                    leader.wait_until_ready()
                return primary == member.address

            eventually("the member to take over", takes_over)
    cluster.sh(commands, "password changed")
    member.restart()
    cluster.is_healthy()


@covers("Lost the administrator's password")
def lost_password(cluster: Cluster) -> None:
    _reset_password(cluster, cluster.by_role()[2], is_configured=False)
    _require_tls(cluster)
    _reset_password(cluster, cluster.by_role()[0], is_configured=False)


@covers()
def lost_password_with_a_configuration(cluster: Cluster) -> None:
    cluster.js("rs.reconfig(rs.conf())")
    _reset_password(cluster, cluster.by_role()[2], is_configured=True)
