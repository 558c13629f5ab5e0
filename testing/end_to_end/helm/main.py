"""Renders the Helm chart with valid and invalid values; see run.sh."""

import os
import subprocess
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "deploy/helm"
HELM = os.environ.get("HELM", "helm")
NAME = "db-cstore"
USERS = ("auth.usernames={app,reports}", "auth.databases={shop,sales}")
VALID = [
    (),
    (*USERS, "tls.enabled=true", "metrics.enabled=true", "persistence.storageClass=-", "persistence.annotations.a=b"),
    ("auth.enabled=false", "persistence.enabled=false", "replicaCount=1", "podAntiAffinityPreset=soft", "bootstrap=false"),
    ("image.registry=registry.example", "image.pullSecrets={a}", "nodeSelector.a=b", "tolerations[0].operator=Exists",
     "priorityClassName=a", "podLabels.a=b", "podAnnotations.a=b", "arbiter.enabled=false",
     "podSecurityContext.enabled=false", "containerSecurityContext.enabled=false", "fullnameOverride=a", "replicaCount=7",
     "affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=a"),
    ("backup.to=s3://a/b", "backup.keySecret=a", "backup.credentialsSecret=a", "backup.walInterval=1s", "enableIPv6=true",
     "serviceAccount.create=true", "serviceAccount.annotations.a=b", "extraEnvVars[0].name=A", "extraEnvVarsCM=a",
     "extraEnvVarsSecret=a", "initContainers[0].name=a", "sidecars[0].name=b", "replicaCount=1"),
    ("diagnosticMode.enabled=true", "auth.rootPassword=a", "serviceAccount.name=a"),
    # As after `helm upgrade --reuse-values` from a chart without them.
    ("backup=null", "serviceAccount=null", "diagnosticMode=null", "enableIPv6=null", "terminationGracePeriodSeconds=null"),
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
    "backup.enabled=true": "enabled",
    "backup.to=gs://a": "backup",
    "backup.to=/a,backup.interval=daily": "interval",
    "backup.interval=1d": "need backup.to",
    "serviceAccount.annotations.a=b": "needs serviceAccount.create",
    "extraEnvVars[0].value=a": "name",
    "diagnosticMode.enabled=true": "set auth.rootPassword",
    "diagnosticMode.enabled=true,persistence.enabled=false": "needs persistence.enabled",
}


def main() -> None:
    version = subprocess.check_output([os.environ["CSTORE"], "--version"], text=True).split()[1]
    assert f"appVersion: {version}\n" in (CHART / "Chart.yaml").read_text()
    for values in VALID:
        settings = [f"--set={value}" for value in values]
        subprocess.run([HELM, "lint", "--quiet", "--strict", CHART, *settings], check=True)
        with tempfile.NamedTemporaryFile(suffix=".yaml") as manifests:
            subprocess.run([HELM, "template", "db", CHART, *settings], stdout=manifests, check=True)
            subprocess.run(["kubernetes-validate", "--quiet", "--strict", manifests.name], check=True)
    for value, reason in INVALID.items():
        result = subprocess.run([HELM, "template", "db", CHART, f"--set={value}"], capture_output=True, text=True, check=False)
        assert result.returncode != 0 and reason in result.stderr, f"{value}: expected {reason!r}: {result.stderr}"
    # The alert rules recognize a member by its job's name, or else by a label.
    for name in "db-cstore", "mongodb":
        monitored = f"--set=metrics.enabled=true,metrics.serviceMonitor.enabled=true,fullnameOverride={name}"
        rendered = subprocess.check_output([HELM, "template", "db", CHART, monitored], text=True)
        assert ("targetLabel: database_system, replacement: cstore" in rendered) == ("cstore" not in name), name
    print(f"{len(VALID)} sets of values rendered, {len(INVALID)} rejected")


if __name__ == "__main__":
    main()
