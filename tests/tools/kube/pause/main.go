// The pause container's process: it keeps the namespaces of the Pod sandbox open.
//
// The pause program of Kubernetes is written in C and would need a C compiler that links statically. In a Pod
// with a shared process namespace this process is the parent of orphaned processes and reaps them.
package main

import (
	"os"
	"os/signal"
	"syscall"
)

func main() {
	// Before an upgrade, kubeadm waits for a Job that runs `pause -v`.
	if len(os.Args) > 1 && os.Args[1] == "-v" {
		println("pause")
		return
	}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGCHLD)
	for received := range signals {
		if received != syscall.SIGCHLD {
			return
		}
		for {
			pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
			if pid <= 0 || err != nil {
				break
			}
		}
	}
}
