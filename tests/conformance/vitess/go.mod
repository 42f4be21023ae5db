// The tests of Vitess' topology service. Nothing here imports them, so `go mod tidy` would empty this file.
// After `go get` of another version, this command completes go.sum:
//	go list -mod=mod -test -deps vitess.io/vitess/go/vt/topo/etcd2topo
module quorate/tests/conformance/vitess

go 1.27.0

require (
	github.com/spf13/pflag v1.0.10 // indirect
	vitess.io/vitess v0.24.4 // indirect
)
