//! Finds the commit that `tercet --version` names. Warns of a compiler that is not fit for production: now, and whenever `tercet serve`
//! starts.

#[path = "src/compiler.rs"]
mod compiler;

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=TERCET_COMMIT");
    let commit = env::var("TERCET_COMMIT").ok().or_else(of_package).or_else(of_checkout);
    let short: String =
        commit.unwrap_or_default().chars().take_while(char::is_ascii_hexdigit).take(7).collect();
    println!("cargo::rustc-env=TERCET_BUILT_FROM={}", if short.is_empty() { "unknown" } else { &short });
    let is_optimised = env::var("OPT_LEVEL").is_ok_and(|level| level != "0");
    if is_optimised && let Some(warning) = compiler::warning(&rustc_version().unwrap_or_default()) {
        println!("cargo::warning={warning}");
        println!("cargo::rustc-env=TERCET_COMPILER_WARNING={warning}");
    }
}

/// The output of `rustc --version`.
fn rustc_version() -> Option<String> {
    let output = Command::new(env::var_os("RUSTC")?).arg("--version").output().ok()?;
    String::from_utf8(output.stdout).ok()
}

/// What `cargo package` has noted.
fn of_package() -> Option<String> {
    let note = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(note.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn of_checkout() -> Option<String> {
    // Sources that were unpacked inside another repository are not of its commit.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]).unwrap_or_else(|| "HEAD".to_owned());
    for name in ["HEAD", "logs/HEAD", &branch] {
        // A path that does not exist would make every build run this again.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned())
}
