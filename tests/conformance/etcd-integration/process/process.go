// Package process runs a member as a process, with the methods of etcd's embedded server that the
// suite `integration` calls.
//
// The framework of the suite opens a member's sockets itself, before the member starts. They stay
// open, and each connection is relayed to a port of the process (relay.go):
//
//	clients, peers ──▶ socket of the framework ──▶ port on loopback ──▶ $QUORATE_MEMBER
//
// The state of the member is read on two more ports, which have no TLS (state.go).
package process

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"google.golang.org/grpc"
)

const (
	// A member that has not started after this time is killed, and its start fails.
	startTimeout = 30 * time.Second
	// A member that has not exited this long after SIGTERM is killed.
	stopTimeout = 15 * time.Second
	// The pause between two requests for a state, and between two attempts to connect.
	pollInterval = 5 * time.Millisecond
	// The ports are numbered from here, below those of outgoing connections. The network namespace of
	// a function has no other server.
	firstPort = 10000
)

var portsUsed atomic.Int32

// Config describes a member.
type Config struct {
	// All flags except those for the addresses on which the member listens.
	Flags []string
	// The sockets of the framework, which the Process closes when the member has exited.
	Peer, GRPC, HTTP   []net.Listener
	PeerTLS, ClientTLS bool
	// Receives each line of the member's log.
	Log func(line string)
}

// Process is a member that has started.
type Process struct {
	command    *exec.Cmd
	id         atomic.Uint64
	lead       atomic.Pointer[seenLeader]
	metricsURL string
	control    *grpc.ClientConn
	listeners  []net.Listener
	relays     sync.WaitGroup
	// Closed when the process has exited.
	exited chan struct{}
	// Closed when the sockets and goroutines that belong to the process have ended too.
	stopped chan struct{}
	// The end of the log, which is complete when the process has exited.
	lastLines []string
}

// Start returns when the member has opened or created its data directory, which needs no quorum.
func Start(config Config) (*Process, error) {
	program := os.Getenv("QUORATE_MEMBER")
	if program == "" {
		return nil, errors.New("QUORATE_MEMBER is empty; set it to the program of the members")
	}
	peer, rpc, web := newAddress(), newAddress(), newAddress()
	control, metrics := newAddress(), newAddress()
	p := &Process{
		command: exec.Command(program, append(config.Flags,
			"--listen-peer-urls="+url(peer, config.PeerTLS),
			"--listen-client-urls="+url(rpc, config.ClientTLS)+","+url(control, false),
			"--listen-client-http-urls="+url(web, config.ClientTLS),
			"--listen-metrics-urls="+url(metrics, false),
		)...),
		metricsURL: url(metrics, false) + "/metrics",
		exited:     make(chan struct{}),
		stopped:    make(chan struct{}),
	}
	var err error
	if p.control, err = dialControl(control); err != nil {
		return nil, err
	}
	output, err := p.command.StderrPipe()
	if err == nil {
		err = network.start(p)
	}
	if err != nil {
		p.control.Close()
		return nil, err
	}
	p.serve(config.Peer, peer)
	p.serve(config.GRPC, rpc)
	p.serve(config.HTTP, web)
	go p.supervise(output, config.Log)
	return p, p.waitForStart()
}

// HardStop stops the member without a transfer of its leadership. The tests open its database
// afterwards, so it is not killed; it loses all connections first instead.
func (p *Process) HardStop() {
	network.disconnect(p)
	p.terminate()
}

// TryTransferLeadershipOnShutdown stops the member in the usual way, which includes that transfer.
func (p *Process) TryTransferLeadershipOnShutdown() error {
	if !p.terminate() {
		return fmt.Errorf("the member has not exited %v after SIGTERM", stopTimeout)
	}
	return nil
}

// StopNotify returns a channel that is closed when the member has stopped.
func (p *Process) StopNotify() <-chan struct{} { return p.stopped }

// CutPeer drops the traffic between the member and a peer.
func (p *Process) CutPeer(peer types.ID) { network.cut(p, peer, true) }

// MendPeer reverses CutPeer.
func (p *Process) MendPeer(peer types.ID) { network.cut(p, peer, false) }

// PauseSending drops the traffic between the member and all peers.
func (p *Process) PauseSending() { network.cut(p, allPeers, true) }

// ResumeSending reverses PauseSending.
func (p *Process) ResumeSending() { network.cut(p, allPeers, false) }

// supervise passes on the log until the process exits, and then releases what belongs to it.
func (p *Process) supervise(output io.Reader, log func(string)) {
	const linesKept = 5
	reader := bufio.NewReader(output)
	for {
		line, err := reader.ReadString('\n')
		if err != nil {
			break
		}
		log(strings.TrimSpace(line))
		p.lastLines = append(p.lastLines[max(0, len(p.lastLines)-linesKept):], line)
	}
	log(fmt.Sprintf("the member has exited (error: %v)", p.command.Wait()))
	close(p.exited)
	p.control.Close()
	for _, listener := range p.listeners {
		listener.Close()
	}
	network.disconnect(p)
	p.relays.Wait()
	close(p.stopped)
}

func (p *Process) waitForStart() error {
	deadline := time.After(startTimeout)
	for !p.readID() {
		select {
		case <-p.stopped:
			// A removed member stops by itself, without an error.
			if p.command.ProcessState.Success() {
				return nil
			}
			return fmt.Errorf("the member has ended with %v:\n%s", p.command.ProcessState, strings.Join(p.lastLines, ""))
		case <-deadline:
			p.command.Process.Kill()
			<-p.stopped
			return fmt.Errorf("the member has not started in %v", startTimeout)
		case <-time.After(pollInterval):
		}
	}
	return nil
}

// terminate returns whether SIGTERM was enough.
func (p *Process) terminate() bool {
	p.command.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.stopped:
		return true
	case <-time.After(stopTimeout):
		p.command.Process.Kill()
		<-p.stopped
		return false
	}
}

func newAddress() string {
	return fmt.Sprintf("127.0.0.1:%d", firstPort+portsUsed.Add(1))
}

func url(address string, secure bool) string {
	if secure {
		return "https://" + address
	}
	return "http://" + address
}
