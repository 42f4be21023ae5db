// Package embed has the names of etcd's package that the storage tests of k8s.io/apiserver use.
// It starts the program `etcd` of PATH as a process, so these tests contain no server of their own.
package embed

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// Config has only the settings that the tests change, so a test that needs another one does not compile.
type Config struct {
	Name                        string
	Dir                         string
	InitialCluster              string
	ListenPeerUrls              []url.URL
	AdvertisePeerUrls           []url.URL
	ListenClientUrls            []url.URL
	AdvertiseClientUrls         []url.URL
	UnsafeNoFsync               bool
	QuotaBackendBytes           int64
	WatchProgressNotifyInterval time.Duration
	ClientTLSInfo               noTLS
	// Not used: the member writes its errors to the output of the test.
	ZapLoggerBuilder any
}

type noTLS struct{}

func (noTLS) ClientConfig() (*tls.Config, error) {
	return nil, nil
}

func NewConfig() *Config {
	return &Config{Name: "default"}
}

func NewZapLoggerBuilder(logger any) any {
	return logger
}

func (config *Config) InitialClusterFromName(name string) string {
	return name + "=" + config.AdvertisePeerUrls[0].String()
}

func (config *Config) flags() []string {
	list := func(urls []url.URL) string { return strings.Join(texts(urls), ",") }
	return []string{
		"--name=" + config.Name,
		"--data-dir=" + config.Dir,
		"--initial-cluster=" + config.InitialCluster,
		"--listen-peer-urls=" + list(config.ListenPeerUrls),
		"--initial-advertise-peer-urls=" + list(config.AdvertisePeerUrls),
		"--listen-client-urls=" + list(config.ListenClientUrls),
		"--advertise-client-urls=" + list(config.AdvertiseClientUrls),
		fmt.Sprint("--unsafe-no-fsync=", config.UnsafeNoFsync),
		// Zero selects the default of these two.
		fmt.Sprint("--quota-backend-bytes=", config.QuotaBackendBytes),
		fmt.Sprint("--watch-progress-notify-interval=", config.WatchProgressNotifyInterval),
		"--log-level=error",
	}
}

func texts(urls []url.URL) []string {
	var texts []string
	for _, url := range urls {
		texts = append(texts, url.String())
	}
	return texts
}

// Etcd is a running member. It is also the server and the cluster, which are separate types in etcd.
type Etcd struct {
	Server *Etcd

	clientURLs []url.URL
	stop       context.CancelFunc
	ready      chan struct{}
	exited     chan struct{}
	errors     chan error
}

func StartEtcd(config *Config) (*Etcd, error) {
	running, stop := context.WithCancel(context.Background())
	process := exec.CommandContext(running, "etcd", config.flags()...)
	process.Stderr = os.Stderr
	process.Cancel = func() error { return process.Process.Signal(syscall.SIGTERM) }
	if err := process.Start(); err != nil {
		stop()
		return nil, err
	}
	member := &Etcd{
		clientURLs: config.AdvertiseClientUrls,
		stop:       stop,
		ready:      make(chan struct{}),
		exited:     make(chan struct{}),
		errors:     make(chan error, 1),
	}
	member.Server = member
	go func() {
		_ = process.Wait()
		if running.Err() == nil {
			member.errors <- fmt.Errorf("the member has ended before the test: %s", process.ProcessState)
		}
		close(member.errors)
		close(member.exited)
	}()
	go func() {
		for running.Err() == nil {
			if member.isHealthy() {
				close(member.ready)
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}()
	return member, nil
}

func (member *Etcd) isHealthy() bool {
	// An idle connection would have goroutines, which some tests report as leaked.
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get(member.clientURLs[0].JoinPath("health").String())
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func (member *Etcd) ReadyNotify() <-chan struct{} { return member.ready }

// Err receives an error if the process ends before Close.
func (member *Etcd) Err() <-chan error { return member.errors }

func (member *Etcd) Cluster() *Etcd { return member }

func (member *Etcd) ClientURLs() []string { return texts(member.clientURLs) }

func (member *Etcd) Stop() { member.Close() }

// Close sends SIGTERM, and waits until the process has ended.
func (member *Etcd) Close() {
	member.stop()
	<-member.exited
}
