package gemingatest

import (
	"os/exec"
	"syscall"
)

// endWithParent is for a test that panics or runs out of time, and so runs no cleanup.
func endWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
