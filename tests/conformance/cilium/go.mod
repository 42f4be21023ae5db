// The tests of Cilium's store. Nothing here imports them, so `go mod tidy` would empty this file.
// After `go get` of another version, this command completes go.sum:
//	go list -mod=mod -test -deps github.com/cilium/cilium/pkg/kvstore{,/store,/allocator}
module quorate/tests/conformance/cilium

go 1.27.0

require github.com/cilium/cilium v1.20.5
