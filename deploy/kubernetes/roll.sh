#!/bin/sh
# Replaces the pods of a StatefulSet that do not have its current template, without losing the quorum.
# The chart's witness, which is the StatefulSet NAME-arbiter, is included.
# Usage: [STATEFULSET=cstore] sh roll.sh [KUBECTL_OPTION...], for example --namespace=db
#
# Pods are evicted, so the API server refuses for as long as the disruption budget forbids it. With two pods down it refuses
# every eviction, so a pod that the quorum cannot depend on is then deleted, if its data is on a volume claim.
# The script fails if an updated pod cannot start. It can be interrupted and run again.
set -eu
name=${STATEFULSET:-cstore}
pause_seconds=5
stall_seconds=60

# Without the budget, every eviction would succeed at once.
# shellcheck disable=SC2016 # The variables are the template's.
selector=$(kubectl "$@" get poddisruptionbudget "$name" -o \
    'go-template={{range $label, $value := .spec.selector.matchLabels}}{{$label}}={{$value}},{{end}}')

# One line for each pod that is not terminating: its name, its revision, its server's state (ready, unready or down), and a word
# RESTARTS:REASON for each container that is neither ready nor running.
# shellcheck disable=SC2016
columns='{{define "stopped"}}{{range .}}{{if not (or .ready .state.running)}} {{.restartCount}}:
    {{- range .state}}{{.reason}}{{end}}{{end}}{{end}}{{end}}
{{- range .items}}{{if not .metadata.deletionTimestamp}}
    {{- $server := "down"}}
    {{- range .status.containerStatuses}}{{if and (eq .name "cstore") .started}}{{$server = "unready"}}{{end}}{{end}}
    {{- range .status.conditions}}{{if and (eq .type "Ready") (eq .status "True")}}{{$server = "ready"}}{{end}}{{end}}
    {{- with .metadata.annotations}}{{if index . "cstore/diagnostic-mode"}}{{$server = "down"}}{{end}}{{end}}
    {{- .metadata.name}} {{index .metadata.labels "controller-revision-hash"}} {{$server}}
    {{- template "stopped" .status.initContainerStatuses}}{{template "stopped" .status.containerStatuses}}
{{end}}{{end}}'

# A server that is not ready can still vote, and an election can make all of them unready for a moment. It is not needed once
# the cluster has stayed without any ready member, or with a ready majority.
is_dispensable() {
    case $server in
        down) true ;;
        unready) [ "$unchanged_seconds" -ge "$stall_seconds" ] && [ $((ready == 0 || 2 * ready > replicas)) = 1 ] ;;
        *) false ;;
    esac
}

fail() {
    echo "$1" >&2
    exit 1
}

delete() {
    if [ -n "$claims" ]; then
        kubectl "$@" delete pod "$pod" --wait=false --ignore-not-found
    elif [ "$unchanged_seconds" -ge "$stall_seconds" ]; then
        fail "cannot evict $pod, and deleting it would erase its data because it has no volume claim"
    fi
}

replace() {
    if reply=$(printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$pod" |
        kubectl "$@" create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1); then
        echo "evicted $pod"
    else
        case $reply in
            *TooManyRequests*) ! is_dispensable || delete "$@" ;;
            *NotFound* | *Conflict*) ;;
            *) fail "cannot evict $pod: $reply" ;;
        esac
    fi
}

is_updated() {
    case $pod in
        "$name"-arbiter-*) [ "$pod_revision" = "$witness_revision" ] ;;
        *) [ "$pod_revision" = "$revision" ] ;;
    esac
}

# Fails if an updated pod cannot create a container. Sets `crash` to an error message if one keeps exiting.
check_updated_pods() {
    crash=
    while read -r pod pod_revision _ stopped; do
        is_updated || continue
        for container in $stopped; do
            message="$pod does not start (${container#*:}); see \`kubectl logs $pod\` and \`kubectl describe pod $pod\`"
            case $container in
                *:ImagePullBackOff | *:ErrImageNeverPull | *:InvalidImageName | *:CreateContainerConfigError) fail "$message" ;;
                # A new member exits if it finds no leader for a minute, and can succeed at its next start.
                [01]:*) ;;
                *) crash=$message ;;
            esac
        done
    done <<END
$pods
END
}

fields='{.metadata.namespace},{.metadata.generation},{.status.observedGeneration},{.status.updateRevision}'
fields=$fields',{.spec.replicas},{.status.updatedReplicas},{.status.readyReplicas}'
fields=$fields',{.spec.volumeClaimTemplates[*].metadata.name},{.spec.template.metadata.annotations.cstore/diagnostic-mode}'
previous='' unchanged_seconds=0
while :; do
    state=$(kubectl "$@" get statefulset "$name" -o "jsonpath=$fields")
    witness=$(kubectl "$@" get statefulset "$name-arbiter" --ignore-not-found -o "jsonpath=$fields")
    {
        IFS=, read -r namespace generation observed revision replicas updated ready claims diagnostic
        IFS=, read -r _ witness_generation witness_observed witness_revision witnesses updated_witnesses ready_witnesses _
    } <<END
$state
$witness
END
    [ -z "$diagnostic" ] || fail "$name is in diagnostic mode, so new pods run no server; first set diagnosticMode.enabled=false"
    replicas=$((replicas + ${witnesses:-0}))
    updated=$((${updated:-0} + ${updated_witnesses:-0})) ready=$((${ready:-0} + ${ready_witnesses:-0}))
    # Until the controller has seen the latest template, the revision is the previous one.
    if [ "$observed,$witness_observed" = "$generation,$witness_generation" ]; then
        if [ "$updated" = "$replicas" ] && [ "$ready" = "$replicas" ]; then
            echo "all $replicas members are ready at revision $revision"
            exit
        fi
        if [ "$state$witness" = "$previous" ]; then
            unchanged_seconds=$((unchanged_seconds + pause_seconds))
        else
            previous=$state$witness unchanged_seconds=0
            echo "waiting: $updated of $replicas members updated, $ready ready"
        fi
        pods=$(kubectl "$@" get pods -l "${selector%,}" -o "go-template=$columns")
        check_updated_pods
        while read -r pod pod_revision server _; do
            ! is_updated || continue
            case $server in
                # Even after a crash: the updated pods may be exiting because they need this member, as in a recovery.
                down) replace "$@" ;;
                unready) [ -n "$crash" ] || replace "$@" ;;
                ready) [ -n "$crash" ] || [ "$ready" -lt "$replicas" ] || replace "$@" ;;
            esac
        done <<END
$pods
END
        [ -z "$crash" ] || fail "$crash"
    fi
    sleep "$pause_seconds"
done
