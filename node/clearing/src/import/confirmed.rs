//! The transactions of which an operator has said that they repeat nothing.

use std::path::{Path, PathBuf};

use super::files::InputFile;

use crate::failure::Failure;
use crate::text::printable;

/// Files, each with a position in it, or with none for all. A position may have a digest, which is else empty.
#[derive(Debug, Default)]
pub(super) struct Confirmed(Vec<(PathBuf, Option<(usize, String)>)>);

impl Confirmed {
    /// Reads `FILE`, `FILE#POSITION` and `FILE#POSITION@DIGEST`. Each has to be one of the import's files.
    pub(super) fn of(named: &[String], files: &[InputFile]) -> Result<Self, Failure> {
        let listed = |name: &str| {
            let real = Path::new(name).canonicalize().ok()?;
            files
                .iter()
                .map(|file| &file.path)
                .find(|path| path.canonicalize().is_ok_and(|it| it == real))
                .cloned()
        };
        let parse = |name: &String| {
            let with_position = || {
                let (file, rest) = name.rsplit_once('#')?;
                let (position, digest) = rest.split_once('@').unwrap_or((rest, ""));
                Some((listed(file)?, Some((position.parse().ok()?, digest.to_owned()))))
            };
            let found = listed(name).map(|file| (file, None)).or_else(with_position);
            let shown = printable(name);
            found.ok_or_else(|| {
                Failure::input(format!("--not-repeated {shown}: that is no file of this import"))
            })
        };
        named.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn has(&self, file: &Path, position: usize, digest: impl Fn() -> String) -> bool {
        let is_meant =
            |(at, named): &(usize, String)| *at == position && (named.is_empty() || *named == digest());
        self.0.iter().any(|(path, only)| path == file && only.as_ref().is_none_or(is_meant))
    }
}

#[cfg(test)]
impl Confirmed {
    pub(super) fn whole_file(path: &str) -> Self {
        Self(vec![(path.into(), None)])
    }
}
