"""Three nodes, each with its own kubelet and containerd, and the network, DNS, volumes and S3 server that they share.

All pods are on one bridge, without a default route. There is no kube-proxy, because the members need only a headless Service.
Volumes are directories that every node can mount, like network disks.
"""

import functools
import ipaddress
import json
import os
from pathlib import Path

from control_plane import KUBECONFIG, start_control_plane
from processes import STATE, run, start, wait_for
from sandbox import CGROUPS, assert_confined, assign_cpus

FILES = Path(os.environ["KUBERNETES_FILES"])
NODES = ("node-1", "node-2", "node-3")
VOLUMES = STATE / "volumes"
VOLUME_COUNT = 80
S3_USER, S3_PASSWORD = "example", "example-secret"

# The last two options of the CRI plugin are containerd's settings for a user namespace.
CONTAINERD = """
version = 2
root = "{directory}/containerd"
state = "{directory}/state"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
grpc.address = "{directory}/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{directory}/cni"}}
disable_apparmor = true
restrict_oom_score_adj = true
"""
# Some paths under /var cannot be configured.
NODE = """
cd "$1"
mount -t tmpfs tmpfs /var/lib
mount -t tmpfs tmpfs /var/log
mount --make-rshared /
containerd --config containerd.toml &
until [ -S containerd.sock ]; do kill -0 $!; sleep 0.2; done
ctr --address "$1/containerd.sock" --namespace k8s.io images import "$KUBERNETES_FILES/images.tar"
shift
exec kubelet --config kubelet.json "$@"
"""
COREFILE = """
.:53 {{
    bind {address}
    kubernetes cluster.local {{
        kubeconfig {kubeconfig} test
    }}
    cache 30
}}
"""


class Cluster:
    def __init__(self, ip_version: int) -> None:
        assert_confined()
        STATE.mkdir()
        pods, services = {4: ("10.244.0.0/16", "10.96.0.0/24"), 6: ("fd00:244::/64", "fd00:96::/120")}[ip_version]
        self.network = ipaddress.ip_network(pods)
        # Without an address of its own, a bridge changes it whenever a pod leaves.
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        self.address = self.add_address(1)
        (STATE / "resolv.conf").write_text(f"nameserver {self.address}\n")
        run("mount", "--bind", STATE / "resolv.conf", "/etc/resolv.conf")

        self.api = start_control_plane(self.address, services)
        for number, name in enumerate(NODES, 1):
            self.start_node(number, name)
        (STATE / "Corefile").write_text(COREFILE.format(address=self.address, kubeconfig=KUBECONFIG))
        start("coredns", "coredns", "-conf", STATE / "Corefile")
        for number in range(VOLUME_COUNT):
            self.add_volume(f"volume-{number}")
        wait_for("the nodes", self.is_ready)

    @functools.cached_property
    def s3_endpoint(self) -> str:
        """Starts MinIO, with the bucket `backups`."""
        (STATE / "minio/backups").mkdir(parents=True)
        start("minio", "env", f"MINIO_ROOT_USER={S3_USER}", f"MINIO_ROOT_PASSWORD={S3_PASSWORD}", "MINIO_UPDATE=off",
              "MINIO_BROWSER=off", "minio", "server", STATE / "minio", f"--address={self.address}:9000")
        return f"http://{self.address}:9000"

    def is_ready(self) -> bool:
        return sum("taints" not in node["spec"] for node in self.api.call("GET", "/api/v1/nodes")["items"]) == len(NODES)

    def add_address(self, index: int) -> str:
        options = ["nodad"] if self.network.version == 6 else []
        run("ip", "address", "add", f"{self.network[index]}/{self.network.prefixlen}", "dev", "pods", *options)
        return str(self.network[index])

    def add_volume(self, name: str) -> None:
        (VOLUMES / name).mkdir(parents=True)
        any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": {
            "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(VOLUMES / name)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
        }})

    def start_node(self, number: int, name: str) -> None:
        directory, address = STATE / name, self.add_address(10 + number)
        (directory / "cni").mkdir(parents=True)
        for hierarchy in CGROUPS.iterdir():
            (hierarchy / name).mkdir()
            assign_cpus(hierarchy / name)
        first, last = self.network[256 * number + 1], self.network[256 * number + 254]
        addresses = {"subnet": str(self.network), "rangeStart": str(first), "rangeEnd": str(last)}
        bridge = {"type": "bridge", "bridge": "pods", "ipam": {"type": "host-local", "ranges": [[addresses]]}}
        (directory / "cni/pods.conflist").write_text(json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}))
        (directory / "containerd.toml").write_text(CONTAINERD.format(directory=directory))
        (directory / "kubelet.json").write_text(json.dumps({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{directory}/containerd.sock", "volumePluginDir": f"{directory}/plugins",
            "address": address, "healthzPort": 0, "clusterDNS": [self.address], "clusterDomain": "cluster.local",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "featureGates": {"KubeletInUserNamespace": True}, "cgroupRoot": f"/{name}", "oomScoreAdj": 0, "failSwapOn": False,
            "makeIPTablesUtilChains": False, "imageGCHighThresholdPercent": 100, "evictionHard": {"memory.available": "0%"},
        }))
        start(name, "unshare", "--mount", "sh", "-ec", NODE, "sh", directory, f"--kubeconfig={KUBECONFIG}",
              f"--hostname-override={name}", f"--node-ip={address}")
