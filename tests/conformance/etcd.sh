#!/bin/sh
# The program `etcd` of etcd's suites. It is linked into a directory with two more links:
# `member`, the program under test, and `upstream`, etcd's own program for the proxies in front of the members.
case "${1-}" in
grpc-proxy | gateway) exec "${0%/*}/upstream" "$@" ;;
*) exec "${0%/*}/member" "$@" ;;
esac
