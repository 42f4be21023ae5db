// kubeload generates load on a Kubernetes API server and checks that the server afterwards returns every
// acknowledged write. It does not depend on the store of the API server.
//
//	kubeload pki     DIR PORT       certificates, keys and admin.kubeconfig for an API server on 127.0.0.1
//	kubeload etcd-pki DIR NODE ADDRESS LIFETIME   the certificates for etcd of a node, as kubeadm creates them
//	kubeload ready   KUBECONFIG     waits until /readyz succeeds
//	kubeload objects KUBECONFIG ... create, get, list, watch, update, delete; checks every response
//	kubeload writes  KUBECONFIG ... writes until standard input ends, then checks each acknowledged write
//
// objects and writes print their result as one line of JSON on standard output. On a failure, the error is on
// standard error and the exit code is 1.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "kubeload:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 2 {
		return errors.New("expected pki, etcd-pki, ready, objects or writes, and its first argument")
	}
	switch command, rest := args[0], args[2:]; command {
	case "pki":
		if len(rest) != 1 {
			return errors.New("expected pki DIR PORT")
		}
		return writePKI(args[1], rest[0])
	case "etcd-pki":
		if len(rest) != 3 {
			return errors.New("expected etcd-pki DIR NODE ADDRESS LIFETIME")
		}
		return writeEtcdPKI(args[1], rest[0], rest[1], rest[2])
	case "ready":
		return waitReady(args[1])
	case "objects", "writes":
		return load(command, args[1], rest)
	default:
		return fmt.Errorf("unknown command %q, expected pki, etcd-pki, ready, objects or writes", command)
	}
}

// plan holds the options of a load.
type plan struct {
	namespace string
	objects   int
	bytes     int
	workers   int
	expire    bool
	rate      int
}

func load(command, kubeconfig string, args []string) error {
	var p plan
	flags := flag.NewFlagSet(command, flag.ContinueOnError)
	flags.StringVar(&p.namespace, "namespace", "default", "namespace of the ConfigMaps; it must exist")
	flags.IntVar(&p.objects, "objects", 1000, "number of ConfigMaps")
	flags.IntVar(&p.bytes, "bytes", 1024, "bytes of data in each ConfigMap")
	flags.IntVar(&p.workers, "workers", 16, "number of concurrent requests")
	flags.BoolVar(&p.expire, "expire", false, "wait until a compaction expires the continue token of a list")
	flags.IntVar(&p.rate, "rate", unlimited, "requests per second; by default as many as possible")
	if err := flags.Parse(args); err != nil {
		return err
	}
	client, err := connect(kubeconfig, p.rate)
	if err != nil {
		return err
	}
	var result any
	if command == "objects" {
		result, err = objects(context.Background(), client, p)
	} else {
		result, err = writes(context.Background(), client, p)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

// unlimited turns off client-side rate limiting, which would distort a measurement.
const unlimited = -1

// connect returns a client that sends at most rate requests per second.
func connect(kubeconfig string, rate int) (*kubernetes.Clientset, error) {
	config, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
	if err != nil {
		return nil, err
	}
	config.QPS = float32(rate)
	config.Burst = max(rate/10, 1)
	config.ContentType = "application/vnd.kubernetes.protobuf"
	return kubernetes.NewForConfig(config)
}

func waitReady(kubeconfig string) error {
	const timeout = 90 * time.Second
	client, err := connect(kubeconfig, unlimited)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for {
		_, err := client.Discovery().RESTClient().Get().AbsPath("/readyz").DoRaw(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the API server is not ready after %v: %w", timeout, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
