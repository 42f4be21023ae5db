package main

import (
	"crypto/tls"
	"net"
	"strconv"
	"strings"
)

// groups is the result of the command of that name. A group is empty if the handshake failed.
type groups struct {
	// WithAddress is the group that was negotiated with the other side.
	WithAddress string `json:"with_address"`
	// WithGo is the group that is negotiated if the other side is Go with its defaults, like etcd.
	WithGo string `json:"with_go"`
}

// negotiate does the handshakes for "client|server VERSION [GROUP...]", with the numbers of IANA.
func negotiate(address, argument string) groups {
	words := strings.Fields(argument)
	config := &tls.Config{
		Certificates:       []tls.Certificate{own.chain},
		InsecureSkipVerify: true,
	}
	defaults := config.Clone()
	config.MaxVersion = uint16(must(strconv.ParseUint(words[1], 10, 16)))
	for _, word := range words[2:] {
		group := tls.CurveID(must(strconv.ParseUint(word, 10, 16)))
		config.CurvePreferences = append(config.CurvePreferences, group)
	}
	side, otherSide := tls.Client, tls.Server
	if words[0] == "server" {
		side, otherSide = otherSide, side
	}
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	go func() { groupOf(otherSide(must(listener.Accept()), defaults)) }()
	return groups{
		WithGo:      groupOf(side(dial(listener.Addr().String()), config)),
		WithAddress: groupOf(side(dial(address), config)),
	}
}

func groupOf(connection *tls.Conn) string {
	defer connection.Close()
	if connection.Handshake() != nil {
		return ""
	}
	return connection.ConnectionState().CurveID.String()
}
