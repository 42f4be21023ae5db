package process

import (
	"net"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// allPeers stands for every peer in a cut. No member has this ID.
const allPeers = types.ID(0)

// network has the members and the relayed connections of the test program.
var network = links{
	members:      map[int]*Process{},
	connections:  map[*connection]bool{},
	cuts:         map[cut]bool{},
	disconnected: map[*Process]bool{},
}

type links struct {
	mutex sync.Mutex
	// By process ID, which the kernel reports for the other end of a unix socket. So the origin of a
	// connection is known also with TLS.
	members      map[int]*Process
	connections  map[*connection]bool
	cuts         map[cut]bool
	disconnected map[*Process]bool
}

// cut lasts as long as its process, as it does in the embedded server.
type cut struct {
	member *Process
	peer   types.ID
}

type connection struct {
	// `from` is nil for a client.
	from, to       *Process
	outside, inner net.Conn
	// Whether bytes were dropped. The connection then never carries any again.
	broken bool
}

// serve relays the connections of the listeners to an address of the member.
func (p *Process) serve(listeners []net.Listener, address string) {
	p.listeners = append(p.listeners, listeners...)
	for _, listener := range listeners {
		p.relays.Go(func() {
			for {
				outside, err := listener.Accept()
				if err != nil {
					return
				}
				p.relays.Go(func() { p.relay(outside, address) })
			}
		})
	}
}

func (p *Process) relay(outside net.Conn, address string) {
	defer outside.Close()
	inner := p.dial(address)
	if inner == nil {
		return
	}
	c := &connection{to: p, outside: outside, inner: inner}
	defer network.remove(c)
	if network.add(c) {
		p.relays.Go(func() { c.copy(outside, inner) })
		c.copy(inner, outside)
	}
}

// dial waits until the member listens. It returns nil if the member exits.
func (p *Process) dial(address string) net.Conn {
	for {
		if inner, err := net.Dial("tcp", address); err == nil {
			return inner
		}
		select {
		case <-p.exited:
			return nil
		case <-time.After(pollInterval):
		}
	}
}

func (c *connection) copy(to, from net.Conn) {
	defer c.close()
	buffer := make([]byte, 64<<10)
	for {
		length, err := from.Read(buffer)
		if err != nil {
			return
		}
		if !network.carries(c) {
			continue
		}
		if _, err := to.Write(buffer[:length]); err != nil {
			return
		}
	}
}

func (c *connection) close() {
	c.outside.Close()
	c.inner.Close()
}

// start holds the lock, so that the process is known when its first connection arrives.
func (l *links) start(p *Process) error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if err := p.command.Start(); err != nil {
		return err
	}
	l.members[p.command.Process.Pid] = p
	return nil
}

// add returns false if one of the ends is disconnected.
func (l *links) add(c *connection) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	c.from = l.members[origin(c.outside)]
	l.connections[c] = true
	return !l.disconnected[c.from] && !l.disconnected[c.to]
}

func (l *links) remove(c *connection) {
	c.close()
	l.mutex.Lock()
	defer l.mutex.Unlock()
	delete(l.connections, c)
}

// disconnect closes the connections from and to a member, and rejects new ones.
func (l *links) disconnect(p *Process) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.disconnected[p] = true
	for c := range l.connections {
		if c.from == p || c.to == p {
			c.close()
		}
	}
}

// cut begins or ends a partition. It is silent: connections stay open, and those that have lost bytes
// are closed at its end.
func (l *links) cut(p *Process, peer types.ID, begins bool) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.cuts[cut{p, peer}] = begins
	for c := range l.connections {
		if c.broken && !l.isCut(c) {
			c.close()
		}
	}
}

func (l *links) carries(c *connection) bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	c.broken = c.broken || l.isCut(c)
	return !c.broken
}

func (l *links) isCut(c *connection) bool {
	drops := func(member, peer *Process) bool {
		return l.cuts[cut{member, allPeers}] || l.cuts[cut{member, peer.MemberID()}]
	}
	return c.from != nil && (drops(c.from, c.to) || drops(c.to, c.from))
}

// origin returns the ID of the process at the other end of a unix socket, or 0.
func origin(conn net.Conn) (pid int) {
	socket, isUnix := conn.(*net.UnixConn)
	if !isUnix {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	raw.Control(func(descriptor uintptr) {
		if peer, err := syscall.GetsockoptUcred(int(descriptor), syscall.SOL_SOCKET, syscall.SO_PEERCRED); err == nil {
			pid = int(peer.Pid)
		}
	})
	return pid
}
