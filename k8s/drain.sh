#!/usr/bin/env bash
# Drain the Ray node of a pod that is about to end: Serve starts replacements elsewhere, running calls finish, then the raylet stops.
#   drain.sh SECONDS [AGENT]     # how long the node will live; HOST:PORT of its agent, which closes when the raylet has stopped
# With many seconds Serve stops a replica when its replacement has loaded, with few at once. Calls that end too late are made again elsewhere.
# If the head does not answer, the whole cluster is ending or the head is lost: exit at once, jobs continue elsewhere after their last step.
# The two files tell kept connections to move to another pod (deployments/api/leaving.py).
set -u
agent=${2:-127.0.0.1:52365}
patience=30

reaches() { timeout 2 bash -c "exec 3<>/dev/tcp/${1/://}" 2>/dev/null; }

# It says so when this node's replicas have been replaced, and then lives for 30 s more.
proxy_drains() {
    timeout 2 bash -c 'exec 3<>/dev/tcp/127.0.0.1/8000; printf "GET /-/healthz HTTP/1.0\r\n\r\n" >&3; grep -q drained <&3' 2>/dev/null
}

[ -z "${KUBERNETES_SERVICE_HOST:-}" ] || touch /tmp/aiprod-ending
timeout 60 ray drain-node --address "$RAY_ADDRESS" --reason DRAIN_NODE_REASON_PREEMPTION \
    --reason-message "the pod ends" --deadline-remaining-seconds "$1" || exit 0
alone=0
while reaches "$agent" && [ "$alone" -lt "$patience" ]; do
    if reaches "$RAY_ADDRESS"; then alone=0; else alone=$((alone + 1)); fi
    if [ -e /tmp/aiprod-ending ] && proxy_drains; then touch /tmp/aiprod-unlisted; fi
    sleep 1
done
