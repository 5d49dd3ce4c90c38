//! Decides whether a compiler is fit for production. build.rs includes this file, and docs/operate/install.md states the rule.

/// Suffixes of compilers that are not stable releases. Any other suffix is a distribution's.
const PRERELEASES: [&str; 3] = ["-beta", "-nightly", "-dev"];

/// Returns the warning for an optimised build, given the output of `rustc --version`. The warning is one line.
pub(crate) fn warning(rustc_output: &str) -> Option<String> {
    let version =
        rustc_output.lines().find_map(|line| line.strip_prefix("rustc ")?.split_whitespace().next());
    let compiler = match version {
        // The number of a prerelease does not tell which fixes it has.
        Some(version) if PRERELEASES.iter().any(|suffix| version.contains(suffix)) => {
            format!("Rust {version}, which is not a stable release")
        }
        Some(_) => return None,
        None => "a compiler of unknown version".to_owned(),
    };
    Some(format!("this program is built by {compiler}: for production, build with a stable release of Rust"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stable_compilers_build_in_silence() {
        let (prerelease, unknown) = (Some("not a stable release"), Some("unknown version"));
        for (output, part) in [
            ("rustc 1.100.1 (20ddd0171 2026-11-25)\n", None),
            ("rustc 1.100.1-1.el9", None),
            ("a wrapper's greeting\nrustc 1.100.1\n", None),
            ("rustc 1.101.0-beta.1", prerelease),
            ("rustc 1.102.0-nightly (0123abcde 2026-12-10)", prerelease),
            ("rustc 1.100.1-dev", prerelease),
            ("", unknown),
        ] {
            let said = warning(output);
            assert_eq!(said.is_some(), part.is_some(), "{output}");
            assert!(said.unwrap_or_default().contains(part.unwrap_or_default()), "{output}");
        }
    }
}
