// Command certificates generates certificates, keys and their files, and gives Go's verdict on them.
// It is the other side of the handshakes in node/crates/tls/tests/go, which compares the verdicts.
//
//	certificates DIRECTORY ADDRESS
//
// Each line of the standard input is a command:
//
//	listed N    writes the files of the Nth listed case and prints it as JSON; null after the last one
//	random N    the same for the case with the seed N
//	client      dials ADDRESS, and presents the chain of the case as a client
//	server      dials ADDRESS, and presents it as a server
//	to-server   dials ADDRESS, and is the client of a server that has loaded the files of the case
//	to-client   dials ADDRESS, and is the server of such a client
//	groups ...  dials ADDRESS, and prints the negotiated key exchange as JSON; see negotiate
//
// After a successful handshake of a case it sends one byte.
package main

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
)

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: certificates DIRECTORY ADDRESS")
	}
	directory, address := os.Args[1], os.Args[2]
	listed := listedCases()
	output := json.NewEncoder(os.Stdout)
	var current *built
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		command, argument, _ := strings.Cut(lines.Text(), " ")
		switch command {
		case "listed", "random":
			number := must(strconv.ParseUint(argument, 10, 64))
			c := newCase(number)
			switch {
			case command == "random":
				c.randomize()
			case number < uint64(len(listed)):
				listed[number](c)
			default:
				fmt.Println("null")
				continue
			}
			current = c.build()
			check(output.Encode(current.judge(directory)))
		case "client":
			greet(tls.Client(dial(address), current.presenting(current.chain)))
		case "server":
			greet(tls.Server(dial(address), current.presenting(current.chain)))
		case "to-server":
			greet(tls.Client(dial(address), current.expectingFiles()))
		case "to-client":
			greet(tls.Server(dial(address), current.expectingFiles()))
		case "groups":
			check(output.Encode(negotiate(address, argument)))
		default:
			log.Fatalf("unknown command %q", command)
		}
	}
}

func dial(address string) net.Conn {
	return must(net.Dial("tcp", address))
}

// greet leaves the verdict to the other side, and waits until that has closed the connection.
func greet(connection *tls.Conn) {
	defer connection.Close()
	if _, err := connection.Write([]byte{1}); err == nil {
		_, _ = connection.Read(make([]byte, 1))
	}
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
