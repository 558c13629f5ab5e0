"""Ansible's community.mongodb modules set up and administer a secured replica set of three members.

Runs ansible_playbook.yml, which records the result of each task, and prints those results.
"""

import json
import os
import secrets
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import harness

MONGOD = sys.argv[1]
FLAGS = ["--oplogSize", "2000", "--wiredTigerCacheSizeGB", "0.25", "--setParameter", "maxTransactionLockRequestTimeoutMillis=20"]
EXIT_SECONDS_MAX = 90


def main() -> None:
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        key = harness.key_file(directory)
        servers = [stack.enter_context(harness.mongod(MONGOD, directory / str(n), "--keyFile", key, *FLAGS)) for n in range(3)]
        ports = [server.port for server in servers]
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
        print("exit status after shutdown", servers[2].process.wait(EXIT_SECONDS_MAX))


if __name__ == "__main__":
    main()
