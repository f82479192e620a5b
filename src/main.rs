//! The `geminga` binary: every role and every client tool. It only wires; the work is done in the other crates.

// Without Kubernetes, some items that only its commands use are left over.
#![cfg_attr(not(feature = "kubernetes"), allow(dead_code, unused_imports))]

mod bench;
mod commands;
mod demo;
mod roles;
mod settings;
mod size;
mod standalone;

use std::process::ExitCode;

use geminga_runtime::counts::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> ExitCode {
    commands::main()
}
