#!/bin/sh
# Replaces the outdated pods of a StatefulSet from kubernetes.yaml, one at a time, in the namespace of kubectl's context.
# It stops a pod only while the cluster is healthy. If it fails, fix the cause and run it again.
# Usage: deploy/kubernetes-update.sh [STATEFULSET]
set -eu

NAME=${1:-moot}
DATA=/var/lib/moot/data
WAIT_S=1800

field() { kubectl get "$1" --ignore-not-found --output "jsonpath={$2}"; }
moot() { kubectl exec "$pod" -- moot --node-data "$DATA" "$@"; }

# Unlike a deletion, an eviction respects the disruption budget, so it cannot coincide with the draining of a machine.
evict() {
    printf '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "%s"}}' "$pod" |
        kubectl create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" --filename - > /dev/null
}

generation=$(kubectl get "statefulset/$NAME" --output 'jsonpath={.metadata.generation}')
kubectl wait "statefulset/$NAME" --for "jsonpath={.status.observedGeneration}=$generation" > /dev/null
namespace=$(field "statefulset/$NAME" .metadata.namespace)
revision=$(field "statefulset/$NAME" .status.updateRevision)
outdated=$(kubectl get pods --selector "set=$NAME,controller-revision-hash!=$revision" --output 'jsonpath={.items[*].metadata.name}')

for pod in $outdated; do
    echo "$pod: waiting for a healthy cluster"
    kubectl wait poddisruptionbudget/moot --for condition=DisruptionAllowed --timeout "${WAIT_S}s" > /dev/null
    moot status --wait-healthy --timeout "$WAIT_S" > /dev/null

    # A pod that has lost its volume runs a node with another name.
    node=$(kubectl exec "$pod" -- python -c 'import json, sys; print(json.load(open(sys.argv[1]))["node_id"])' "$DATA/IDENTITY")
    old=$(field "pod/$pod" .metadata.uid)
    moot node maintenance "$node"
    if ! evict; then
        moot node maintenance "$node" --end
        exit 1
    fi

    echo "$pod: waiting for its replacement"
    until new=$(field "pod/$pod" .metadata.uid) && [ "${new:-$old}" != "$old" ]; do
        sleep 2
    done
    kubectl wait "pod/$pod" --for condition=Ready --timeout "${WAIT_S}s" > /dev/null
    moot status --wait-healthy --timeout "$WAIT_S" > /dev/null
    moot node maintenance "$node" --end
done
echo "all pods of $NAME are up to date"
