#!/bin/sh
# Replaces the pods of a StatefulSet that do not have its current template, without losing the quorum.
# Usage: [STATEFULSET=cstore] sh roll.sh [KUBECTL_OPTION...], for example --namespace=db
#
# Pods are evicted, never deleted, so the API server refuses for as long as the disruption budget forbids it. The script
# can be interrupted and run again.
set -eu
name=${STATEFULSET:-cstore}

# Without the budget, every eviction would succeed at once.
# shellcheck disable=SC2016 # The variables are the template's.
selector=$(kubectl "$@" get poddisruptionbudget "$name" -o \
    'go-template={{range $label, $value := .spec.selector.matchLabels}}{{$label}}={{$value}},{{end}}')

while :; do
    state=$(kubectl "$@" get statefulset "$name" -o \
        'jsonpath={.metadata.namespace},{.metadata.generation},{.status.observedGeneration},{.status.updateRevision},{.spec.replicas},{.status.updatedReplicas},{.status.readyReplicas}')
    IFS=, read -r namespace generation observed revision replicas updated ready <<END
$state
END
    # Until the controller has seen the latest template, the revision is the previous one.
    if [ "$observed" = "$generation" ]; then
        if [ "${updated:-0}" = "$replicas" ] && [ "${ready:-0}" = "$replicas" ]; then
            echo "all $replicas members are ready at revision $revision"
            exit
        fi
        outdated=$(kubectl "$@" get pods -o 'jsonpath={.items[*].metadata.name}' \
            -l "${selector}controller-revision-hash!=$revision")
        for pod in $outdated; do
            if printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$pod" |
                kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - >/dev/null; then
                echo "evicted $pod"
            fi
        done
        echo "waiting: ${updated:-0} of $replicas members updated, ${ready:-0} ready"
    fi
    sleep 5
done
