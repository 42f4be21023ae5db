//go:build ignore

// This file becomes part of etcd's framework (main.go). It translates the configuration of an
// embedded server into flags.

package integration

import (
	"crypto/tls"
	"fmt"
	"net"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"

	"quorate/tests/conformance/etcd-integration/process"
)

func init() {
	// The suite's 100 ms are too short for processes on busy cores: leaders change in the middle of tests.
	// The tests derive their waits from this variable, and the least TTL of a lease stays one second.
	ElectionTicks = 50
}

type processServer struct {
	*process.Process
	Cfg config.ServerConfig
}

// MustNewMember also keeps the request, because the member has some of its values only in closures.
func MustNewMember(t testutil.TB, request MemberConfig) *Member {
	m := originalMustNewMember(t, request)
	m.request = request
	return m
}

func (m *Member) Launch() error {
	settings := process.Config{
		Flags:     m.flags(),
		Peer:      m.PeerListeners,
		HTTP:      m.ClientListeners,
		PeerTLS:   m.PeerTLSInfo != nil,
		ClientTLS: m.ClientTLSInfo != nil,
		Log:       func(line string) { m.Logger.Info(line) },
	}
	if m.GRPCListener != nil {
		settings.GRPC = []net.Listener{m.GRPCListener}
	}
	started, err := process.Start(settings)
	if err != nil {
		return err
	}
	m.Server = &processServer{started, m.ServerConfig}
	// Unused: PauseSending drops both directions.
	m.RaftHandler = &testutil.PauseableHandler{}
	if m.Client == nil && m.GRPCURL != "" {
		m.Client, err = NewClientV3(m)
	}
	return err
}

type flagList []string

func (f *flagList) set(name string, value any) {
	*f = append(*f, fmt.Sprintf("--%s=%v", name, value))
}

// setUnlessZero keeps the default for a value that the test has not set.
func (f *flagList) setUnlessZero(name string, value any) {
	if text := fmt.Sprint(value); text != "" && text != "0" && text != "0s" {
		f.set(name, value)
	}
}

func (m *Member) flags() flagList {
	var f flagList
	f.set("name", m.Name)
	f.set("data-dir", m.DataDir)
	f.set("advertise-client-urls", m.ClientURLs)
	f.set("initial-advertise-peer-urls", m.PeerURLs)
	f.set("initial-cluster", m.InitialPeerURLsMap)
	f.set("initial-cluster-token", m.InitialClusterToken)
	if !m.NewCluster {
		f.set("initial-cluster-state", "existing")
	}
	f.set("force-new-cluster", m.ForceNewCluster)
	f.set("strict-reconfig-check", m.StrictReconfigCheck)
	f.set("max-learners", m.MaxLearners)
	f.set("heartbeat-interval", m.TickMs)
	f.set("election-timeout", m.TickMs*uint(m.ElectionTicks))
	f.set("snapshot-count", m.SnapshotCount)
	f.set("snapshot-catchup-entries", m.SnapshotCatchUpEntries)
	f.set("max-txn-ops", m.MaxTxnOps)
	f.set("max-request-bytes", m.MaxRequestBytes)
	f.set("auth-token", m.AuthToken)
	f.set("bcrypt-cost", m.BcryptCost)
	f.set("feature-gates", fmt.Sprintf("LeaseCheckpoint=%v,LeaseCheckpointPersist=%v",
		m.request.EnableLeaseCheckpoint, m.request.LeaseCheckpointPersist))
	f.setUnlessZero("quota-backend-bytes", m.QuotaBackendBytes)
	f.setUnlessZero("backend-batch-interval", m.BackendBatchInterval)
	f.setUnlessZero("corrupt-check-time", m.CorruptCheckTime)
	f.setUnlessZero("metrics", m.Metrics)
	f.setUnlessZero("grpc-keepalive-min-time", m.request.GRPCKeepAliveMinTime)
	f.setUnlessZero("grpc-keepalive-interval", m.request.GRPCKeepAliveInterval)
	f.setUnlessZero("grpc-keepalive-timeout", m.request.GRPCKeepAliveTimeout)
	progress := m.WatchProgressNotifyInterval
	if progress == 0 {
		// Some tests set this variable of the server's package.
		progress = v3rpc.GetProgressReportInterval()
	}
	f.set("watch-progress-notify-interval", progress)
	f.setTLS("", m.ClientTLSInfo)
	f.setTLS("peer-", m.PeerTLSInfo)
	return f
}

func (f *flagList) setTLS(prefix string, info *transport.TLSInfo) {
	if info == nil {
		return
	}
	f.set(prefix+"cert-file", info.CertFile)
	f.set(prefix+"key-file", info.KeyFile)
	f.set(prefix+"client-cert-auth", info.ClientCertAuth)
	f.setUnlessZero(prefix+"trusted-ca-file", info.TrustedCAFile)
	f.setUnlessZero(prefix+"client-cert-file", info.ClientCertFile)
	f.setUnlessZero(prefix+"client-key-file", info.ClientKeyFile)
	versions := map[uint16]string{tls.VersionTLS12: "TLS1.2", tls.VersionTLS13: "TLS1.3"}
	f.setUnlessZero("tls-min-version", versions[info.MinVersion])
	f.setUnlessZero("tls-max-version", versions[info.MaxVersion])
	var suites []string
	for _, suite := range info.CipherSuites {
		suites = append(suites, tls.CipherSuiteName(suite))
	}
	f.setUnlessZero("cipher-suites", strings.Join(suites, ","))
}
