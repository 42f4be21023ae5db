package main

import (
	"io"
	"log"
	"net"
)

// startBalancer starts a TCP load balancer, and returns its endpoint. It passes each new connection to the next
// member that accepts it, beginning with the first, and checks nothing else of their health.
func startBalancer(endpoints []string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must("the start of the load balancer", err)
	go func() {
		for turn := 0; ; turn++ {
			front, err := listener.Accept()
			must("the load balancer", err)
			go balance(front, endpoints, turn)
		}
	}()
	return listener.Addr().String()
}

func balance(front net.Conn, endpoints []string, turn int) {
	defer front.Close()
	for attempt := range endpoints {
		endpoint := endpoints[(turn+attempt)%len(endpoints)]
		back, err := net.DialTimeout("tcp", endpoint, promptTime)
		if err != nil {
			continue
		}
		log.Printf("the load balancer has connected to %s", endpoint)
		go func() {
			defer back.Close()
			_, _ = io.Copy(back, front)
		}()
		_, _ = io.Copy(front, back)
		return
	}
}
