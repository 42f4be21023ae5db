#!/bin/sh
# kubeadm starts the kubelet through systemctl, and a node has no systemd. This script runs the
# command of the unit in kubeadm's packages (10-kubeadm.conf).
set -eu

pid_file=/run/kubelet.pid

is_active() {
    [ -f "$pid_file" ] && kill -0 "$(cat "$pid_file")" 2>/dev/null
}

stop() {
    if is_active; then kill "$(cat "$pid_file")"; fi
    while is_active; do sleep 0.1; done
}

start() {
    # shellcheck source=/dev/null
    . /var/lib/kubelet/kubeadm-flags.env
    # shellcheck disable=SC2086 # The variables are lists of flags.
    setsid kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
        --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml \
        $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS </dev/null >>"$KUBELET_LOG" 2>&1 &
    echo $! >"$pid_file"
}

case "$*" in
daemon-reload | "is-enabled kubelet") ;;
"is-active kubelet" | "status kubelet") is_active && echo active ;;
"stop kubelet") stop ;;
"restart kubelet") stop && start ;;
*)
    echo "Unit could not be found: $*" >&2
    exit 4
    ;;
esac
