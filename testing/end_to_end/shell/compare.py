"""Compares `cstore shell` with MongoDB's shells: the exit code and the stored data of each input, on a new server.

One input is `mongosh_values.js`. The others are other people's, so they are not in this repository.
CORPUS holds `scripts/*.js`, and `commands.json`, a list of `{"source": ..., "command": ...}` with command lines for bash.
REFERENCE is a directory with `mongosh` and `mongo`. Everything runs as an unprivileged user in a private network namespace, where
every host name is this machine. Start it with run.sh.
"""

import datetime
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import bson
from pymongo.errors import PyMongoError

from harness import Client, Server

NOBODY = 65534
TIME_LIMIT_SECONDS = 90
VALUE = "example"
# Fields that differ between any two runs.
VOLATILE = {"userId", "credentials", "uuid"}
MONGOSH_SETTINGS = {"enableTelemetry": False, "updateURL": "", "snippetIndexSourceURLs": ""}


def variables(text: str) -> dict[str, str]:
    """A plausible value for each environment variable that the input reads."""
    names = set(re.findall(r"\$\{?([A-Za-z_]\w+)", text) + re.findall(r"(?:env\.|env\[['\"]|_getEnv\(['\"])(\w+)", text))
    kinds = {"port": "27017", "options": "", "host|nodes|service|^m\\d$": "localhost"}
    return {name: next((it for kind, it in kinds.items() if re.search(kind, name, re.I)), VALUE) for name in names}


def logins(text: str) -> set[tuple[str, str]]:
    """The users that the input expects to exist in `admin`."""
    text = re.sub(r"\$\{?\w+\}?|process\.env\.\w+", VALUE, text).replace("\\\n", " ")
    flags = re.findall(r"(?:-u|--username)\s+['\"]?(\w+)['\"]?\s+(?:-p|--password)\s+['\"]?(\w+)", text)
    calls = re.findall(r"auth\(\s*['\"]?([\w.-]+)['\"]?,\s*['\"]?([^'\")\s]+)", text.split("createUser")[0])
    return {*flags, *calls, *re.findall(r"//(\w+):(\w+)@", text)}


def stable(value: Any) -> Any:
    """The value with its types, and without generated ids and current times."""
    if isinstance(value, dict):
        return [(name, stable(it)) for name, it in value.items() if name not in VOLATILE]
    if isinstance(value, list):
        return [stable(it) for it in value]
    if isinstance(value, bson.ObjectId) and abs(value.generation_time.timestamp() - time.time()) < 3600:
        return "a new ObjectId"
    if isinstance(value, datetime.datetime):
        # Scripts also store the current time plus some days.
        seconds = (value.replace(tzinfo=datetime.UTC).timestamp() - time.time()) % 3600
        return f"about {value.date()}" if value.microsecond or seconds > 3600 - TIME_LIMIT_SECONDS else str(value)
    return repr(value)


def contents(client: Client) -> dict[str, Any]:
    hello = client.admin.command("hello")
    found = {"set": [hello.get("setName"), hello.get("hosts")]}
    if hello.get("isreplicaset"):
        return found
    found["users"] = sorted(stable(client.admin.command("usersInfo", {"forAllDBs": True})["users"]))
    found["roles"] = sorted(stable(list(client.admin["system.roles"].find())))
    for name in set(client.list_database_names()) - {"config", "local"}:
        for info in client[name].list_collections():
            if not info["name"].startswith("system."):
                collection = client[name][info["name"]]
                indexes = [] if info["type"] == "view" else [sorted(stable(dict(it))) for it in collection.list_indexes()]
                found[collection.full_name] = [sorted(stable(info["options"])), indexes, stable(list(collection.find()))]
    return found


def run(command: str, text: str, shells: Path, work: Path) -> tuple[int | str, dict[str, Any], str]:
    """Returns the exit code, the stored data and the output."""
    port = next(iter(re.findall(r"--port (\d+)", text)), "27017")
    data = Path(tempfile.mkdtemp(dir=work))
    arguments = ["mongod", "--dbpath", str(data), "--port", port, "--nounixsocket"]
    if re.search(r"rs\.(initiate|status|conf)|replSet", text):
        arguments += ["--replSet", next(iter(re.findall(r"_id\W{1,9}([A-Za-z][\w-]*)", text)), "rs0")]
    server = Server([os.environ["CSTORE"], *arguments], work / "server.log", int(port))
    try:
        client = server.client()
        if "--replSet" in arguments and (logins(text) or "initiate" not in text.lower()):
            client.admin.command("replSetInitiate")
        server.wait_for("the election", lambda: not client.admin.command("hello").get("secondary"))
        for user, password in logins(text):
            for database in {"admin", "test"} if re.search(r"\bmongo\b", command) else {"admin"}:
                client[database].command("createUser", user, pwd=password, roles=[{"role": "root", "db": "admin"}])
        environment = {**variables(text), "PATH": f"{shells}:/usr/local/bin:/usr/bin:/bin", "HOME": str(work / "home")}
        shell = subprocess.Popen(["bash", "-c", command], env=environment, cwd=work, user=NOBODY, start_new_session=True,
                                 stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace")
        try:
            output = shell.communicate(timeout=TIME_LIMIT_SECONDS)[0]
            status: int | str = shell.returncode
        except subprocess.TimeoutExpired:
            os.killpg(shell.pid, signal.SIGKILL)
            output, status = shell.communicate()[0], "timeout"
        try:
            return status, contents(client), output
        except PyMongoError as error:
            return status, {"unreadable": type(error).__name__}, output
    finally:
        server.kill()
        shutil.rmtree(data)


def prepare(work: Path, texts: list[str]) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    names = {name for text in texts for name in re.findall(r"([A-Za-z][\w.-]*):\d{4,5}\b|--host (\w+)", text) for name in name}
    (work / "hosts").write_text("".join(f"127.0.0.1 {name}\n" for name in {"localhost", socket.gethostname(), *names} if name))
    subprocess.run(["mount", "--bind", work / "hosts", "/etc/hosts"], check=True)
    (work / "ours").mkdir()
    for name in ("mongosh", "mongo"):
        (work / "ours" / name).symlink_to(os.environ["CSTORE"])
    config = work / "home/.mongodb/mongosh/config"
    config.parent.mkdir(parents=True)
    config.write_text(json.dumps(MONGOSH_SETTINGS))
    subprocess.run(["chown", "-R", str(NOBODY), work], check=True)


def main(corpus: Path, reference: Path, names: list[str]) -> int:
    inputs = {path.name: (f"mongosh --quiet {VALUE} {path}", path.read_text(errors="replace")) for path in sorted(corpus.glob("scripts/*.js"))}
    for number, it in enumerate(json.loads((corpus / "commands.json").read_text())):
        inputs[f"command-{number}"] = (it["command"], it["command"])
    values = Path(__file__).with_name("mongosh_values.js")
    inputs[values.name] = (f"TZ=UTC mongosh --quiet {values.name}", "")
    inputs = {name: it for name, it in inputs.items() if name in names or not names}
    same = succeeded = 0
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        shutil.copy(values, work)
        prepare(work, [text for _, text in inputs.values()])
        for name, (command, text) in inputs.items():
            theirs, ours = (run(command, text, shells, work) for shells in (reference, work / "ours"))
            succeeded += theirs[0] == 0
            same += theirs[:2] == ours[:2]
            print(f"{name}: exit {theirs[0]}, {'same' if theirs[:2] == ours[:2] else f'DIFFERENT, ours {ours[0]}'}", flush=True)
            if theirs[:2] != ours[:2]:
                for key in theirs[1].keys() | ours[1].keys():
                    if theirs[1].get(key) != ours[1].get(key):
                        print(f"  {key}\n    theirs: {theirs[1].get(key)!s:.600}\n    ours:   {ours[1].get(key)!s:.600}")
                print(f"  their output: {theirs[2][-300:]!r}\n  our output:   {ours[2][-300:]!r}")
    print(f"{same} of {len(inputs)} inputs have the same exit code and data; {succeeded} succeed in MongoDB's shells")
    return 0 if same == len(inputs) else 1


if __name__ == "__main__":
    if not os.environ.get("IN_NAMESPACE"):
        os.execvpe("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv], {**os.environ, "IN_NAMESPACE": "1"})
    sys.exit(main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), sys.argv[3:]))
