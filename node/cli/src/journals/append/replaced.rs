//! The file of `tercet append --receipts`.

use std::io::Write;
use std::path::Path;

use serde_json::json;
use tercet_base::durable::Stream;
use tercet_proto::v1;
use tercet_recovery::salvaged::Salvaged;

use crate::common::exit::Failure;
use crate::common::output::hex;

/// The file that says which receipt of a lost city has become which one.
pub(super) struct Replaced {
    name: String,
    file: Stream,
}

impl Replaced {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let file = Stream::create(path).map_err(|error| Failure::input(format!("{name}: {error}")))?;
        Ok(Self { name, file })
    }

    /// An entry without a number has never had a receipt, and a refusal replaces none.
    pub(super) fn add(&mut self, salvaged: &Salvaged, receipt: &v1::Receipt) -> Result<(), Failure> {
        let (Some(seq), Some(entry_hash)) = (salvaged.seq, &salvaged.entry_hash) else { return Ok(()) };
        if receipt.refused.is_some() {
            return Ok(());
        }
        let key = salvaged.outcomes.as_ref().map_or(&receipt.key, |outcomes| &outcomes.then.key);
        let mut line = json!({
            "journal": salvaged.journal, "key": key,
            "old": { "seq": seq, "entry_hash": entry_hash },
            "new": { "seq": receipt.seq, "entry_hash": hex(&receipt.entry_hash) },
        });
        if *key != receipt.key {
            line["new"]["key"] = json!(receipt.key);
        }
        writeln!(self.file, "{line}").map_err(|error| Failure::failed(format!("{}: {error}", self.name)))
    }

    pub(super) fn finish(mut self) -> Result<(), Failure> {
        self.file.sync().map_err(|error| Failure::failed(format!("{}: {error}", self.name)))
    }
}
