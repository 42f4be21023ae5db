#!/bin/sh
# Writes a chain with every extension that the parser knows (leaf, intermediate, root), and a
# revocation list with its leaf.
set -eu
out=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
cat > config <<END
[root]
basicConstraints = critical,CA:TRUE,pathlen:1
keyUsage = critical,keyCertSign,cRLSign
[intermediate]
basicConstraints = critical,CA:TRUE,pathlen:0
nameConstraints = critical,permitted;DNS:test,permitted;IP:10.0.0.0/255.0.0.0,permitted;email:a.test,permitted;URI:.test,excluded;DNS:b.test,excluded;IP:fd00::/ffff::,excluded;email:b@a.test
certificatePolicies = 1.2.3
policyMappings = 1.2.3:1.2.4
policyConstraints = requireExplicitPolicy:0,inhibitPolicyMapping:1
inhibitAnyPolicy = 1
[leaf]
subjectAltName = DNS:*.a.test,IP:10.0.0.1,email:a@a.test,URI:spiffe://user@a.test:1/a%20b
extendedKeyUsage = serverAuth,clientAuth
certificatePolicies = 1.2.4
crlDistributionPoints = URI:http://a.test/crl
authorityInfoAccess = OCSP;URI:http://a.test/ocsp
[list]
database = index
crlnumber = number
default_md = sha256
END
issue() { # name, arguments for the issuer
    name=$1; shift
    openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj "/CN=$name" \
        -keyout "$name.key" -out "$name.csr"
    openssl x509 -req -days 36500 -in "$name.csr" -extfile config -extensions "$name" "$@" -out "$name.pem"
}
issue root -signkey root.key
issue intermediate -CA root.pem -CAkey root.key
issue leaf -CA intermediate.pem -CAkey intermediate.key
cat leaf.pem intermediate.pem root.pem > "$out/chain.pem"

: > index
echo 01 > number
ca() { openssl ca -config config -name list -cert intermediate.pem -keyfile intermediate.key "$@"; }
ca -revoke leaf.pem -crl_reason keyCompromise
ca -gencrl -crldays 36500 -out "$out/revoked.pem"
