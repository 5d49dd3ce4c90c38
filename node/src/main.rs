//! The `tercet` command. Its subcommands are in the library's `ctl` module.

use std::process::ExitCode;

/// An append makes many small allocations on the leader. The gain was only measured together with other changes.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    tercet_node::ctl::main()
}
