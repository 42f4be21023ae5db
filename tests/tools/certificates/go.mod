module quorate.dev/tests/tools/certificates

// The Go release of etcd; see GO_OF_ETCD in xtask/src/tools.rs.
go 1.26.0
