# shellcheck shell=bash
# The scripts build all Go programs alike, so that each finds in Go's cache what another compiled. Nobody debugs them, and a
# compiler that collects its garbage less often is done sooner.
export CGO_ENABLED=0 GOTOOLCHAIN=local GOWORK=off GOGC=400
export GOFLAGS='-buildvcs=false -trimpath -gcflags=all=-dwarf=false'
