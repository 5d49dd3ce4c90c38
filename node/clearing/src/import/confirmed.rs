//! The transactions of which an operator has said that they repeat nothing.

use std::path::{Path, PathBuf};

use super::files::InputFile;
use crate::failure::Failure;

/// Files, each with a position in it, or with none for all.
#[derive(Debug, Default)]
pub(super) struct Confirmed(Vec<(PathBuf, Option<usize>)>);

impl Confirmed {
    /// Reads `FILE` and `FILE#POSITION`. Each has to be one of the import's files.
    pub(super) fn of(named: &[String], files: &[InputFile]) -> Result<Self, Failure> {
        let listed = |name: &str| {
            let real = Path::new(name).canonicalize().ok()?;
            files
                .iter()
                .find(|file| file.path.canonicalize().is_ok_and(|other| other == real))
                .map(|file| file.path.clone())
        };
        let parse = |name: &String| {
            let with_position = || {
                name.rsplit_once('#')
                    .and_then(|(file, position)| Some((listed(file)?, Some(position.parse().ok()?))))
            };
            let found = listed(name).map(|file| (file, None)).or_else(with_position);
            found.ok_or_else(|| {
                Failure::input(format!(
                    "--not-repeated {}: that is no file of this import",
                    crate::text::printable(name)
                ))
            })
        };
        named.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn has(&self, file: &InputFile, position: usize) -> bool {
        self.0.iter().any(|(path, only)| *path == file.path && only.is_none_or(|only| only == position))
    }
}
