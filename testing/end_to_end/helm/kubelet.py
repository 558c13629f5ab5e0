"""A stand-in for the scheduler, the kubelet and DNS, which runs the pods of one namespace as local processes.

A container runs as its own user in a read-only root with `cstore`, its libraries and its volumes, and no shell. Its arguments
are unchanged but for addresses: each member listens on a loopback address of its own, with the ports in PORTS. Probes run more
often than specified. Resource limits, affinity, seccomp and updates of mounted Secrets are not emulated.
"""

import base64
import contextlib
import os
import re
import shlex
import shutil
import subprocess
import threading
import urllib.error
import urllib.request
from pathlib import Path

from control_plane import POLL_SECONDS, Api, Object

PORTS = {27017: 31017, 17017: 31117, 28017: 31217}
ENTRY_POINT = ["/usr/bin/cstore", "entrypoint"]
IMAGE_DIRECTORIES = ["/lib", "/lib64", "/usr/lib", "/dev", "/proc"]
MEMBERS_MAX = 7


def address(ordinal: int) -> str:
    return f"127.0.0.{11 + ordinal}"


def with_local_ports(text: str) -> str:
    return re.sub(r"(?<=:)\d+\b", lambda port: str(PORTS.get(int(port[0]), port[0])), text)


class Kubelet(threading.Thread):
    def __init__(self, api: Api, namespace: str, directory: Path) -> None:
        super().__init__()
        self.api, self.namespace, self.directory = api, namespace, directory
        self.pods: dict[str, Pod] = {}
        self.stopping = threading.Event()
        # The names of pods that do not start, as if their node were down.
        self.held: set[str] = set()
        # Recorded, because the controllers would replace these pods without a trace.
        self.failed: list[str] = []

    def run(self) -> None:
        while not self.stopping.wait(POLL_SECONDS):
            for name, pod in self.api.objects(self.namespace, "pods").items():
                uid = pod["metadata"]["uid"]
                if uid not in self.pods and name not in self.held:
                    self.pods[uid] = Pod(self, pod)
                    self.pods[uid].start()
                if uid in self.pods and "deletionTimestamp" in pod["metadata"]:
                    self.pods[uid].stopping.set()

    def stop(self) -> None:
        self.stopping.set()
        self.join()
        for pod in self.pods.values():
            pod.stopping.set()
        for pod in self.pods.values():
            pod.join()

    def hosts(self) -> dict[str, str]:
        """The members' DNS names, which exist before they are ready only if their Service says so."""
        services = self.api.objects(self.namespace, "services")
        hosts: dict[str, str] = {}
        for name, members in self.api.objects(self.namespace, "statefulsets", "apis/apps/v1").items():
            service = members["spec"]["serviceName"]
            spec = services[service]["spec"]
            assert spec["clusterIP"] == "None" and spec["publishNotReadyAddresses"]
            assert spec["selector"].items() <= members["spec"]["template"]["metadata"]["labels"].items()
            hosts |= {f"{name}-{it}.{service}.{self.namespace}.svc.cluster.local": address(it) for it in range(MEMBERS_MAX)}
        return hosts


class Pod(threading.Thread):
    def __init__(self, kubelet: Kubelet, pod: Object) -> None:
        super().__init__()
        self.kubelet, self.api, self.spec = kubelet, kubelet.api, pod["spec"]
        self.name, self.uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        self.path = f"/api/v1/namespaces/{kubelet.namespace}/pods/{self.name}"
        self.directory = kubelet.directory / f"{self.name}-{self.uid}"
        self.address = address(int(pod["metadata"]["labels"].get("apps.kubernetes.io/pod-index", MEMBERS_MAX)))
        self.stopping = threading.Event()
        self.volumes: dict[str, Path] = {}

    def run(self) -> None:
        self.api.call("POST", f"{self.path}/binding", {"metadata": {"name": self.name}, "target": {"name": "local"}})
        self.volumes = {volume["name"]: self.volume(volume) for volume in self.spec.get("volumes", [])}
        containers = self.spec.get("initContainers", []) + self.spec["containers"]
        # In turn, which is enough for a member's single container and for the Jobs.
        has_succeeded = all(self.run_container(container) for container in containers)
        if not has_succeeded and not self.stopping.is_set():
            self.kubelet.failed.append(self.name)
        self.report("Succeeded" if has_succeeded else "Failed", is_ready=False)
        self.stopping.wait()
        # A completed pod is deleted without the kubelet's confirmation.
        with contextlib.suppress(urllib.error.HTTPError):
            self.api.call("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def report(self, phase: str, is_ready: bool) -> None:
        status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.api.call("PATCH", f"{self.path}/status", {"metadata": {"uid": self.uid}, "status": status})

    def volume(self, volume: Object) -> Path:
        path: Path = self.directory / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            claims = self.api.objects(self.kubelet.namespace, "persistentvolumeclaims")
            path = self.kubelet.directory / claims[claim["claimName"]]["metadata"]["uid"]
        group = self.spec["securityContext"]["fsGroup"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, group)
        path.chmod(0o2775)
        if files := volume.get("secret") or volume.get("projected"):
            for source in [it["secret"] for it in files["sources"]] if "sources" in files else [files]:
                data = self.api.objects(self.kubelet.namespace, "secrets")[source.get("secretName") or source["name"]]["data"]
                for item in source.get("items") or [{"key": key, "path": key} for key in data]:
                    (path / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
                    (path / item["path"]).chmod(files["defaultMode"])
        return path

    def environment(self, container: Object) -> dict[str, str]:
        variables = {}
        for variable in container.get("env", []):
            source = variable.get("valueFrom", {})
            if "fieldRef" in source:
                variables[variable["name"]] = {"metadata.name": self.name}[source["fieldRef"]["fieldPath"]]
            elif reference := source.get("configMapKeyRef"):
                data = self.api.objects(self.kubelet.namespace, "configmaps").get(reference["name"], {}).get("data", {})
                if reference["key"] in data or not reference.get("optional"):
                    variables[variable["name"]] = data[reference["key"]]
            else:
                variables[variable["name"]] = variable["value"]
        return variables

    def command(self, container: Object) -> list[str]:
        root = self.directory / f"root-{container['name']}"
        for directory in ("etc", "usr/bin"):
            (root / directory).mkdir(parents=True, exist_ok=True)
        (root / "usr/bin/cstore").touch()
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        (root / "etc/hosts").write_text("".join(f"{ip} {name}\n" for name, ip in self.kubelet.hosts().items()))
        steps = [["mount", "--bind", os.environ["CSTORE"], f"{root}/usr/bin/cstore"]]
        mounts = [(it, it) for it in IMAGE_DIRECTORIES if os.path.exists(it)]
        mounts += [(str(self.volumes[it["name"]]), it["mountPath"]) for it in container.get("volumeMounts", [])]
        for source, target in mounts:
            steps += [["mkdir", "-p", f"{root}{target}"], ["mount", "--rbind", source, f"{root}{target}"]]

        variables = self.environment(container)
        # As in Kubernetes, a reference to an undefined variable stays as it is.
        arguments = [re.sub(r"\$\((\w+)\)", lambda it: variables.get(it[1], it[0]), word) for word in container["args"]]
        arguments = [with_local_ports(word).replace("0.0.0.0", self.address) for word in arguments]
        user = "--userspec={runAsUser}:{runAsGroup}".format(**container["securityContext"])
        assignments = [f"{name}={value}" for name, value in variables.items()]
        steps.append(["exec", "env", "-i", *assignments, str(shutil.which("chroot")), user, str(root), *ENTRY_POINT, *arguments])
        return ["unshare", "--mount", "sh", "-ec", "\n".join(map(shlex.join, steps))]

    def run_container(self, container: Object) -> bool:
        """Does not restart it: no container of the chart should fail."""
        command = self.command(container)
        with open(self.directory / f"{container['name']}.log", "w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            probes = [container[it] for it in ("startupProbe", "livenessProbe", "readinessProbe") if it in container]
            was_ready = None
            while process.poll() is None and not self.stopping.wait(POLL_SECONDS):
                is_ready = bool(probes) and all(self.passes(probe, container) for probe in probes)
                if is_ready != was_ready:
                    self.report("Running", is_ready)
                was_ready = is_ready
            process.terminate()
            return process.wait(self.spec["terminationGracePeriodSeconds"]) == 0
        finally:
            process.kill()

    def passes(self, probe: Object, container: Object) -> bool:
        request = probe["httpGet"]
        port = next(it["containerPort"] for it in container["ports"] if it["name"] == request["port"])
        url = f"{request['scheme'].lower()}://{self.address}:{PORTS[port]}{request['path']}"
        with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]):
            return True
        return False
