//! FindEntries: the entries of some business dates that have one of some references.
//!
//! Invariant: the answer names the dates that were searched, and has every match among them.

use std::collections::HashSet;

use tercet_proto::limits::{DEFAULT_FIND_DATES, MAX_FIND_REFERENCES, READ_MESSAGE_BYTES, UETR_BYTES};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use super::asker::Asker;
use super::entries::open_source;
use super::reader::Reader;
use super::scan::{Scan, Source, Wanted};
use super::steps::Steps;
use super::{Forward, refuse};
use crate::ledger::Term;
use crate::replica::Replica;

/// About what a stored entry has beside its client part.
const STORED_BYTES: usize = 256;
/// 35 characters of four bytes. Nothing longer can match.
const REFERENCE_BYTES_MAX: usize = 140;

/// The texts to compare with. A UETR is stored in lower case, however its sender wrote it.
fn references_of(request: &v1::FindEntriesRequest) -> Result<HashSet<String>, Refusal> {
    let count = request.references.len();
    if !(1..=MAX_FIND_REFERENCES).contains(&count) {
        let why = format!("there are {count}; 1 to {MAX_FIND_REFERENCES} are needed");
        return Err(Refusal::new(Reason::RequestMalformed, "references", why));
    }
    if let Some(at) =
        request.references.iter().position(|text| !(1..=REFERENCE_BYTES_MAX).contains(&text.len()))
    {
        let why = "it is empty, or longer than any reference or key";
        return Err(Refusal::new(Reason::ReferenceInvalid, format!("references[{at}]"), why));
    }
    let uetrs =
        request.references.iter().filter(|text| text.len() == UETR_BYTES && text.matches('-').count() == 4);
    Ok(uetrs.map(|text| text.to_ascii_lowercase()).chain(request.references.iter().cloned()).collect())
}

/// The entries that have one of the references as their key.
fn seqs_of_keys(source: &Source, references: &HashSet<String>) -> Result<Vec<u64>, Refusal> {
    // Locked for one key at a time: applying entries waits meanwhile.
    let locate = |key: &String| source.group.state().ledger().locate_key(&source.journal, key).transpose();
    references.iter().filter_map(locate).collect::<Result<_, _>>().map_err(Refusal::from)
}

/// FindEntries.
///
/// # Errors
/// The reason for refusing the request.
pub async fn find_entries<W: Forward>(
    replica: &Replica,
    way: &W,
    asker: Asker,
    request: &v1::FindEntriesRequest,
) -> Result<Steps<v1::FindEntriesResponse>, W::Refused> {
    let references = references_of(request).map_err(refuse)?;
    let source = open_source(replica, way, &asker, (&request.journal, request.consistency)).await?;
    let asked = (request.from_date.as_str(), request.to_date.as_str());
    let (mut days, first, period) = source.period(asked, Some(DEFAULT_FIND_DATES)).await.map_err(refuse)?;
    let begin = move || {
        let terms = references.iter().map(|text| Term::reference(text)).collect();
        let wanted = Wanted::Entries(terms, seqs_of_keys(&source, &references)?);
        Ok((Scan::new(source, wanted, days.split_off(first)), references))
    };
    let (mut scan, references) = asker.work(begin).await.map_err(refuse)?;
    let mut period = Some(period);
    Ok(Steps::new(asker, move || {
        let (mut seqs, mut bytes) = (Vec::new(), 0);
        scan.step(|stored| {
            let entry = &stored.entry;
            if Term::references_of(entry).chain([entry.key()]).any(|text| references.contains(text)) {
                seqs.push(stored.seq);
                bytes += entry.client_part().len() + STORED_BYTES;
            }
            bytes < READ_MESSAGE_BYTES
        })?;
        let mut entries = Vec::with_capacity(seqs.len());
        Reader::new(&scan.source.group, &scan.source.journal).look_up(&seqs, |_, stored| {
            entries.push(stored.to_proto());
            Ok(())
        })?;
        Ok((v1::FindEntriesResponse { period: period.take(), entries }, scan.date().is_none()))
    }))
}
