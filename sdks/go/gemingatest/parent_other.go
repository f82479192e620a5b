//go:build !linux

package gemingatest

import "os/exec"

// endWithParent does nothing, since only Linux can do that.
func endWithParent(*exec.Cmd) {}
