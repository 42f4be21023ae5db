package process

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

// A member that does not answer in this time counts as one without the state. etcd serves no client
// before it has joined a quorum.
const stateTimeout = time.Second

var (
	idMetric      = regexp.MustCompile(`(?m)^etcd_server_id\{server_id="(\w+)"\} 1$`)
	versionMetric = regexp.MustCompile(`(?m)^etcd_cluster_version\{cluster_version="([\d.]+)"\} 1$`)
	// The suite reports an idle connection as a leaked goroutine.
	metricsClient = http.Client{Timeout: stateTimeout, Transport: &http.Transport{DisableKeepAlives: true, DisableCompression: true}}
)

type seenLeader struct {
	id uint64
	at time.Time
}

// MemberID also works after the member has stopped.
func (p *Process) MemberID() types.ID { return types.ID(p.id.Load()) }

// Lead returns the leader that the member follows, or 0.
func (p *Process) Lead() uint64 {
	// The framework expects the same result from calls that directly follow each other.
	if last := p.lead.Load(); last != nil && last.id != 0 && time.Since(last.at) < pollInterval {
		return last.id
	}
	// It also calls this in loops without a pause.
	time.Sleep(pollInterval)
	ctx, cancel := context.WithTimeout(context.Background(), stateTimeout)
	defer cancel()
	status, _ := pb.NewMaintenanceClient(p.control).Status(ctx, &pb.StatusRequest{})
	p.lead.Store(&seenLeader{status.GetLeader(), time.Now()})
	return status.GetLeader()
}

// Leader is Lead with another type.
func (p *Process) Leader() types.ID { return types.ID(p.Lead()) }

// ClusterVersion returns nil until the cluster has decided on a version.
func (p *Process) ClusterVersion() *string {
	if version := p.label(versionMetric); version != "" {
		return &version
	}
	return nil
}

// ReadyNotify returns a channel that is closed when the member has served a read. A learner serves only
// serializable ones, and a member serves none before it has joined a quorum.
func (p *Process) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	go func() {
		for !p.reads() {
			select {
			case <-p.exited:
				return
			case <-time.After(pollInterval):
			}
		}
		close(ready)
	}()
	return ready
}

// Alarm sends the request to the member.
func (p *Process) Alarm(ctx context.Context, request *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return pb.NewMaintenanceClient(p.control).Alarm(ctx, request, grpc.WaitForReady(true))
}

func (p *Process) reads() bool {
	ctx, cancel := context.WithTimeout(context.Background(), stateTimeout)
	defer cancel()
	_, err := pb.NewKVClient(p.control).Range(ctx, &pb.RangeRequest{Key: []byte("ready"), Serializable: true})
	return err == nil
}

// readID returns whether the member has an ID.
func (p *Process) readID() bool {
	id, err := types.IDFromString(p.label(idMetric))
	if err != nil {
		return false
	}
	p.id.Store(uint64(id))
	return true
}

// label returns the group of a pattern in the member's metrics, or an empty string.
func (p *Process) label(metric *regexp.Regexp) string {
	response, err := metricsClient.Get(p.metricsURL)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	if match := metric.FindSubmatch(text); match != nil {
		return string(match[1])
	}
	return ""
}

func dialControl(address string) (*grpc.ClientConn, error) {
	retry := backoff.Config{BaseDelay: pollInterval, Multiplier: 1, MaxDelay: pollInterval}
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: retry, MinConnectTimeout: startTimeout}))
}
