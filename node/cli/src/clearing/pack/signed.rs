//! The folder `PACK.signed`: a signed list of the pack's files, and for each bank a signed copy of its folder.
//!
//! Invariant: the pack itself stays as every node makes it, and as verifiers that know no signatures take it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use tercet_base::durable::{self, Access};

use super::folder::{Staging, beside, list};
use super::format::{BANKS, PackError};
use crate::clearing::signing::{Signer, Trust};
use crate::common::exit::Failure;

/// What the name of the signatures' folder adds to that of the pack.
pub(super) const ENDING: &str = ".signed";

/// Signs a complete pack. The result is to become `out`.
pub(super) fn stage(pack: &Path, out: &Path, signer: &Signer, subject: &str) -> Result<Staging, Failure> {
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
pub(super) fn check(pack: &Path, trust: &Trust) -> Result<(), Failure> {
    trust.check_listed(&beside(pack, ENDING)?, pack, &list(pack)?).map(drop)
}
