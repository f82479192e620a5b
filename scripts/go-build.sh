# shellcheck shell=bash
# How the scripts build Go programs: all alike, so that each finds in Go's cache what another compiled. Nobody debugs them, and a
# compiler that collects its garbage less often is done sooner.
export CGO_ENABLED=0 GOTOOLCHAIN=local GOWORK=off GOGC=400
export GOFLAGS='-buildvcs=false -trimpath -gcflags=all=-dwarf=false'
