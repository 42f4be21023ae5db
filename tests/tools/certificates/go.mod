module quorate.dev/tests/tools/certificates

go 1.27.0
