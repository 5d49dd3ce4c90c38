//! The folder `PACK.signed`: a signed list of the pack's files, and for each bank a signed copy of its folder.
//!
//! Invariant: the pack itself stays as every node makes it, and as verifiers that know no signatures take it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use tercet_base::durable::{self, Access};
use tercet_proto::canonical::{DayRecord, Hash};

use super::error::Error;
use super::folder::{Staging, beside, list};
use super::format::{BANKS, PackError, ensure};
use crate::signing::{Signed, Signer, Trust};
use crate::text::{hex, printable};

/// What the name of the signatures' folder adds to that of the pack.
pub(super) const ENDING: &str = ".signed";

/// What the lists of a pack say that they are of. [`check_subjects`] reads it.
pub(super) fn subject(journal: &str, record: &DayRecord) -> String {
    format!("journal {journal}, date {}, day hash {}", record.date, hex(&record.hash()))
}

/// Signs a complete pack. The result is to become `out`.
pub(super) fn stage(pack: &Path, out: &Path, signer: &Signer, subject: &str) -> Result<Staging, Error> {
    let (staging, files) = (Staging::for_signatures(out)?, list(pack)?);
    signer.sign_folder(&staging.dir(), subject, pack, files.iter().map(String::as_str))?;
    let mut banks: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for file in &files {
        if let [BANKS, bank, name] = file.split('/').collect::<Vec<_>>()[..] {
            banks.entry(bank).or_default().push(name);
        }
    }
    for (bank, names) in banks {
        let [from, to] = [pack, &staging.dir()].map(|root| root.join(BANKS).join(bank));
        let copy = |name: &&str| {
            let mut copy = durable::create(&to.join(name), Access::Ordinary)?;
            io::copy(&mut File::open(from.join(name))?, &mut copy)?;
            durable::finish(copy)
        };
        let copied = durable::make_dirs(&to, Access::Ordinary).and_then(|()| names.iter().try_for_each(copy));
        copied.map_err(|error| PackError::of_io(&to.to_string_lossy(), error))?;
        signer.sign_folder(&to, &format!("{subject}, bank {bank}"), &to, names.into_iter())?;
    }
    Ok(staging)
}

/// Checks that every file of a pack is signed.
pub fn check_signatures(pack: &Path, trust: &Trust) -> Result<(), Error> {
    trust.check_listed(&beside(pack, ENDING)?, pack, &list(pack)?)?;
    Ok(())
}

/// Checks that every list in the signed folder `dir` is of this journal and day hash, as far as they are given.
pub fn check_subjects(
    dir: &Path,
    signed: &Signed,
    journal: Option<&str>,
    day_hash: Option<Hash>,
) -> Result<(), PackError> {
    let wanted = [
        journal.map(|name| format!("journal {name}")),
        day_hash.map(|hash| format!("day hash {}", hex(&hash))),
    ];
    for part in wanted.iter().flatten() {
        for subject in &signed.subjects {
            let why = format!("it is signed as \"{}\", without the {part}", printable(subject));
            ensure(subject.split(", ").take(3).any(|it| it == part), &dir.display().to_string(), &why)?;
        }
    }
    Ok(())
}
