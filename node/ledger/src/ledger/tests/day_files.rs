//! Tests of day files: their bytes, and what damage to them does.

use tercet_proto::canonical::DayRow;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{Cutoff, Entry, References};

use super::support::{Replica, payment};
use crate::ledger::{DayBuilder, DayHeader, Part, Term, entries_of};

/// The file of a day with this many payments among `banks` accounts, each with all three references.
fn file_of(payments: u32, banks: u32) -> Vec<u8> {
    let mut replica = Replica::with_journal();
    let referenced = |number: u32| {
        let references = References {
            end_to_end_id: format!("e{number}"),
            transaction_id: format!("t{number}"),
            uetr: format!("{number:08x}-0000-4000-8000-000000000000"),
            ..References::default()
        };
        Entry {
            references: Some(references),
            ..payment(&format!("k{number}"), &format!("B{}", number % banks), 5)
        }
    };
    replica.append((0..payments).map(referenced).collect());
    let cutoff = Cutoff { closing: "2026-03-02".into(), next: "2026-03-03".into(), session: 0 };
    let body = Some(Body::Cutoff(Box::new(cutoff)));
    replica.append(vec![Entry {
        kind: Kind::Cutoff.into(),
        postings: Vec::new(),
        body,
        ..payment("cut", "", 1)
    }]);
    let mut builder = DayBuilder::new(replica.ledger.journal("j").unwrap().creation(), None);
    while let Some(seq) = builder.next_seq() {
        let mark = replica.ledger.locate("j", seq).unwrap().unwrap();
        let payload = replica.log[usize::try_from(mark.log_index).unwrap()].as_ref().unwrap();
        let entries = entries_of(&mark, payload, "j").unwrap().unhashed_from(seq).unwrap();
        entries.for_each(|stored| builder.take(&stored.unwrap()));
    }
    builder.finish([[1; 32], [2; 32]], |_| {}).1
}

/// The header, the rows, and for each block whether it may have the term. None: the file is damaged.
fn read(file: &[u8], term: Term) -> Option<(DayHeader, Vec<DayRow>, Vec<bool>)> {
    let (prefix, rest) = file.split_at_checked(DayHeader::PREFIX_BYTES)?;
    let (header, parts) = rest.split_at_checked(DayHeader::length(prefix)? as usize)?;
    let header = DayHeader::decode(prefix, header)?;
    let bytes = |part: &Part| parts.get(usize::try_from(part.offset).ok()?..)?.get(..part.length as usize);
    let rows: Option<Vec<_>> = header.pages.iter().map(|page| page.decode(bytes(&page.rows)?)).collect();
    let found: Option<_> =
        header.blocks.iter().map(|block| block.may_have(bytes(&block.filter)?, &[term])).collect();
    Some((header, rows?.concat(), found?))
}

#[test]
fn every_changed_or_missing_byte_is_noticed() {
    let (file, term) = (file_of(3, 2), Term::reference("e1"));
    assert_eq!(read(&file, term).unwrap().2, [true]);
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 0x10;
        assert!(read(&changed, term).is_none() && read(&file[..at], term).is_none(), "byte {at}");
    }
}

#[test]
fn filters_name_the_block_of_a_term_and_cost_less_than_ten_bytes_a_payment() {
    let file = file_of(3_000, 1_500);
    let (header, rows, found) = read(&file, Term::reference("t2000")).unwrap();
    assert_eq!((header.summary.record.booked, rows.len(), found), (3_001, 1_501, vec![false, true, false]));
    assert_eq!(read(&file, Term::account("B1100")).unwrap().2, [false, true, true]);
    let row_bytes: u32 = header.pages.iter().map(|page| page.rows.length).sum();
    assert!(file.len() - (row_bytes as usize) < 10 * 3_000, "{} bytes", file.len());
    for (number, row) in rows.iter().enumerate() {
        assert!(header.pages_of(&row.account).contains(&header.pages[number / 1_024]), "{row:?}");
    }
}

/// Files outlive the process that wrote them. With another hash, their filters would hide entries.
#[test]
fn terms_have_fixed_hashes() {
    assert_eq!(
        (Term::account("BANK").0, Term::reference("清算").0),
        (0xc277_a25b_068a_808b, 0x99b7_5feb_ea0a_5e00)
    );
}
