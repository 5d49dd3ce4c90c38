//! Warns of an optimised build by a compiler that is known to miscompile safe code: now, and whenever `tercet serve` starts.

use std::env;
use std::process::Command;

/// The first minor version of Rust with the fix of rust-lang/rust#155241.
const FIXED_IN: u32 = 97;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_optimised = env::var("OPT_LEVEL").is_ok_and(|level| level != "0");
    if let Some(minor) = minor_version().filter(|minor| is_optimised && *minor < FIXED_IN) {
        let warning = format!(
            "this build is optimised by Rust 1.{minor}, which miscompiles some safe code (rust-lang/rust#155241): \
             for production, build with Rust 1.{FIXED_IN} or newer"
        );
        println!("cargo::warning={warning}");
        println!("cargo::rustc-env=TERCET_COMPILER_WARNING={warning}");
    }
}

/// 95 for `rustc 1.95.0 (...)`.
fn minor_version() -> Option<u32> {
    let output = Command::new(env::var_os("RUSTC")?).arg("--version").output().ok()?;
    String::from_utf8(output.stdout).ok()?.strip_prefix("rustc 1.")?.split('.').next()?.parse().ok()
}
