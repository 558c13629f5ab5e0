"""Ansible's community.mongodb modules set up and administer a secured replica set of three members.

Runs ansible_playbook.yml, which records the result of each task, and prints those results.
"""

import json
import os
import secrets
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

MONGOD = sys.argv[1]
# Below the ephemeral ports, so that no outgoing connection takes one before its server starts.
PORTS = range(32100, 32700)
# Where cstore listens for other members.
PEER_OFFSET = 10000
EXIT_SECONDS_MAX = 90


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def start(stack: ExitStack, directory: Path, port: int) -> subprocess.Popen[bytes]:
    (data := directory / str(port)).mkdir()
    arguments = [MONGOD, "--bind_ip", "127.0.0.1", "--port", str(port), "--nounixsocket", "--replSet", "rs", "--oplogSize", "2000"]
    arguments += ["--dbpath", str(data), "--keyFile", str(directory / "key"), "--wiredTigerCacheSizeGB", "0.25"]
    arguments += ["--setParameter", "maxTransactionLockRequestTimeoutMillis=20"]
    process = stack.enter_context(subprocess.Popen(arguments, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)
    return process


def main() -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (directory / "key").touch(mode=0o600)
        (directory / "key").write_text(secrets.token_hex(32))
        free = (port for port in PORTS if is_free(port) and is_free(port + PEER_OFFSET))
        ports = [next(free) for _ in range(3)]
        servers = [start(stack, directory, port) for port in ports]
        results = directory / "results.json"
        variables = {"ports": ports, "password": secrets.token_hex(16), "results": str(results), "ansible_python_interpreter": sys.executable}
        playbook = [Path(sys.executable).with_name("ansible-playbook"), Path(__file__).with_name("ansible_playbook.yml")]
        options = ["--inventory", "localhost,", "--connection", "local", "--extra-vars", json.dumps(variables)]
        environment = os.environ | {"ANSIBLE_HOME": str(directory), "ANSIBLE_REMOTE_TMP": str(directory), "LC_ALL": "C.UTF-8"}
        # mongodb_info returns a binary parameter of MongoDB as text.
        environment |= {"ANSIBLE_MODULE_STRICT_UTF8_RESPONSE": "false", "ANSIBLE_PIPELINING": "true"}
        subprocess.run([*playbook, *options], env=environment, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)
        text = results.read_text()
        for number, port in enumerate(ports):
            text = text.replace(f"127.0.0.1:{port}", f"member{number}")
        for task, result in json.loads(text).items():
            print(task, json.dumps(result, sort_keys=True))
        print("exit status after shutdown", servers[2].wait(EXIT_SECONDS_MAX))


if __name__ == "__main__":
    main()
