#!/bin/sh
# Writes certificates of unusual forms that Go, and so etcd, accepts. Each file has a certificate and
# its key; authorities.pem has the certificates of the authorities.
set -eu
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
days=36500
: > authorities.pem
printf 'basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n' > "$work/authority"
printf 'subjectAltName=IP:127.0.0.1\n' > "$work/leaf"
printf 'subjectAltName=IP:127.0.0.1\nbasicConstraints=critical,CA:TRUE\n' > "$work/ca-true"

request() { # name, arguments for the key
    name=$1; shift
    openssl genpkey "$@" -out "$work/$name.key"
    openssl req -new -subj "/CN=$name" -key "$work/$name.key" -out "$work/$name.csr"
}

for curve in 256 384 521; do
    request "authority-$curve" -algorithm EC -pkeyopt "ec_paramgen_curve:P-$curve"
    openssl x509 -req -days $days -sha512 -in "$work/authority-$curve.csr" \
        -signkey "$work/authority-$curve.key" -extfile "$work/authority" -out "$work/authority-$curve.pem"
    cat "$work/authority-$curve.pem" >> authorities.pem
done

issue() { # name, curve of the authority, further arguments
    name=$1; curve=$2; shift 2
    openssl x509 -req -days $days -in "$work/$name.csr" -set_serial 1 \
        -CA "$work/authority-$curve.pem" -CAkey "$work/authority-$curve.key" "$@" -out "$work/$name.pem"
    cat "$work/$name.pem" "$work/$name.key" > "$name.pem"
}

for pair in 256-sha512 384-sha512 521-sha256 521-sha384; do
    request "p$pair" -algorithm EC -pkeyopt ec_paramgen_curve:P-256
    issue "p$pair" "${pair%-*}" "-${pair#*-}" -extfile "$work/leaf"
done
for name in version-1 ca-true; do
    request "$name" -algorithm EC -pkeyopt ec_paramgen_curve:P-256
done
issue version-1 256 -sha256
issue ca-true 256 -sha256 -extfile "$work/ca-true"
request rsa-8192 -algorithm RSA -pkeyopt rsa_keygen_bits:8192
issue rsa-8192 256 -sha256 -extfile "$work/leaf"
openssl req -x509 -newkey rsa:1024 -noenc -subj /CN=rsa-1024 -days $days \
    -keyout "$work/rsa-1024.key" -out "$work/rsa-1024.pem"
cat "$work/rsa-1024.pem" "$work/rsa-1024.key" > rsa-1024.pem
