#!/bin/sh
# Writes keys in the forms SEC1 and PKCS#1 with certificates for them, which rcgen cannot do.
set -eu
key=$(mktemp)
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$key" -subj /CN=authority -days 36500 -out authority.pem
for name in sec1 pkcs1 other-sec1 other-pkcs1; do
  case $name in
    *sec1) openssl ecparam -name prime256v1 -genkey -out $name.key ;;
    *) openssl genrsa -traditional -out $name.key 2048 ;;
  esac
done
for name in sec1 pkcs1; do
  openssl req -x509 -key $name.key -CA authority.pem -CAkey "$key" -subj /CN=$name -days 36000 \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:a.example -out $name.pem
done
rm "$key"
