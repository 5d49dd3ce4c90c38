//! Decides whether a compiler is fit for production. build.rs includes this file, and docs/deployment.md states the rule.

const ADVICE: &str = "for production, build with Rust 1.97.1, or 1.98.1 or newer";
/// Suffixes of compilers that are not stable releases. Any other suffix is a distribution's.
const PRERELEASES: [&str; 3] = ["-beta", "-nightly", "-dev"];

/// Returns the warning for a build, given the output of `rustc --version`. The warning is one line.
pub(crate) fn warning(rustc_output: &str, is_optimised: bool) -> Option<String> {
    let version =
        rustc_output.lines().find_map(|line| line.strip_prefix("rustc ")?.split_whitespace().next());
    let version = version.unwrap_or_default();
    let miscompiles = |issues| format!("Rust {version}, which miscompiles some safe code ({issues})");
    let compiler = match numbers(version) {
        // The only one of these faults that does not need optimisation.
        Some([1, 98, 0]) => miscompiles("rust-lang/rust#161441"),
        _ if !is_optimised => return None,
        Some([1, 97, 0]) => miscompiles("rust-lang/rust#159035"),
        Some([1, ..97, _]) => miscompiles("rust-lang/rust#155241, rust-lang/rust#159035"),
        // The number of a prerelease does not tell which fixes it has: early nightlies of 1.99 have the fault of 1.98.0.
        Some(_) if PRERELEASES.iter().any(|suffix| version.contains(suffix)) => {
            format!("Rust {version}, which is not a stable release")
        }
        Some(_) => return None,
        None => "a compiler of unknown version".to_owned(),
    };
    Some(format!("this program is built by {compiler}: {ADVICE}"))
}

/// Parses the major, minor and patch numbers of a version such as `1.99.0-beta.2`.
fn numbers(version: &str) -> Option<[u32; 3]> {
    let mut numbers = version.split(['.', '-', '+']).map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stable_compilers_without_known_faults_build_in_silence() {
        let both = Some("(rust-lang/rust#155241, rust-lang/rust#159035)");
        let vtable = Some("(rust-lang/rust#161441)");
        let prerelease = Some("not a stable release");
        let unknown = Some("unknown version");
        // The output of rustc, and a part of the warning for an optimised build.
        let rows = [
            ("rustc 1.95.0 (59807616e 2026-04-14)\n", both),
            ("rustc 1.96.1", both),
            ("rustc 1.97.0", Some("Rust 1.97.0, which miscompiles some safe code (rust-lang/rust#159035)")),
            ("rustc 1.97.1", None),
            ("rustc 1.97.10", None),
            ("rustc 1.98.0", vtable),
            ("rustc 1.98.1", None),
            ("rustc 1.100.0", None),
            ("rustc 2.0.0", None),
            ("rustc 1.98.0-beta.3 (0123abcde 2026-07-20)", vtable),
            ("rustc 1.99.0-beta.1", prerelease),
            ("rustc 1.99.0-nightly (0123abcde 2026-07-10)", prerelease),
            ("rustc 1.98.1-dev", prerelease),
            ("rustc 1.98.0 (0123abcde 2026-08-18) (Fedora 1.98.0-1.fc44)", vtable),
            ("rustc 1.98.1 (0123abcde 2026-09-01) (built from a source tarball)", None),
            ("rustc 1.97.1-1.el9", None),
            ("rustc 1.98.0+vendor", vtable),
            ("a wrapper's greeting\nrustc 1.98.1\n", None),
            ("rustc 1.98", unknown),
            ("rustc 1.x.0", unknown),
            ("gccrs 16.1.0", unknown),
            ("", unknown),
        ];
        for (output, expected) in rows {
            let optimised = warning(output, true);
            assert_eq!(optimised.is_some(), expected.is_some(), "{output:?}: {optimised:?}");
            if let Some((text, part)) = optimised.as_ref().zip(expected) {
                assert!(
                    text.contains(part) && text.ends_with(ADVICE) && !text.contains('\n'),
                    "{output:?}: {text}"
                );
            }
            assert_eq!(
                warning(output, false),
                optimised.filter(|_| expected == vtable),
                "{output:?}, not optimised"
            );
        }
    }
}
