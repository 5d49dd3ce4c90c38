//! The file of `tercet salvage --receipts`.

use std::io::Write;
use std::path::Path;

use serde_json::json;
use tercet_base::durable::Stream;
use tercet_recovery::salvaged::Salvaged;
use tercet_recovery::salvaged::now::Now;

use crate::common::exit::Failure;

/// The file that says which receipt of a lost city has become which one.
pub(super) struct Receipts {
    name: String,
    file: Stream,
}

impl Receipts {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let file = Stream::create(path).map_err(|error| Failure::input(format!("{name}: {error}")))?;
        Ok(Self { name, file })
    }

    /// Adds the lost entry with this key, if it has had a receipt and is booked again.
    pub(super) fn add(&mut self, key: &str, salvaged: &Salvaged) -> Result<(), Failure> {
        let old = salvaged.seq.zip(salvaged.entry_hash.as_ref());
        let new = salvaged.now_seq.zip(salvaged.now_entry_hash.as_ref());
        let Some((old, new)) = old.zip(new).filter(|_| salvaged.now == Now::Present) else { return Ok(()) };
        let [old, new] = [old, new].map(|(seq, hash)| json!({ "seq": seq, "entry_hash": hash }));
        let mut line = json!({ "journal": salvaged.journal, "key": key, "old": old, "new": new });
        let now = salvaged.outcomes.as_ref().and_then(|outcomes| outcomes.now.as_ref());
        if let Some(now) = now.filter(|now| now.key != key) {
            line["new"]["key"] = json!(now.key);
        }
        writeln!(self.file, "{line}").map_err(|error| Failure::failed(format!("{}: {error}", self.name)))
    }

    pub(super) fn finish(mut self) -> Result<(), Failure> {
        self.file.sync().map_err(|error| Failure::failed(format!("{}: {error}", self.name)))
    }
}
