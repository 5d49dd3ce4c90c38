//! The transactions of which an operator has said that they repeat nothing.

use std::path::{Path, PathBuf};

use tercet_proto::canonical::sha256;

use super::files::InputFile;
use super::input::Instruction;
use crate::failure::Failure;
use crate::text::{hex, printable};

/// Tells a transaction from one that comes later under the same file name.
pub(super) fn digest(it: &Instruction<'_>) -> String {
    let amount = it.amount.map(|amount| amount.minor_units).unwrap_or_default().to_string();
    hex(&sha256([&it.part.id, it.tx_id, it.uetr, &amount, it.xml].join("\0").as_bytes())[..4])
}

/// Files, each with a position in it, or with none for all. A position may have a [`digest`], which is else empty.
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

    pub(super) fn has(&self, it: &Instruction<'_>) -> bool {
        let is_meant =
            |(at, named): &(usize, String)| *at == it.position && (named.is_empty() || *named == digest(it));
        self.0.iter().any(|(path, only)| *path == it.part.file.path && only.as_ref().is_none_or(is_meant))
    }
}

#[cfg(test)]
impl Confirmed {
    pub(super) fn whole_file(path: &str) -> Self {
        Self(vec![(path.into(), None)])
    }
}
