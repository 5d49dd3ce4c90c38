//! Reads bytes as a CSV or xlsx file of payments. The tests in `node/iso20022/src/table/tests/mutations.rs` do the same from seeds.
//!
//! Invariants: nothing panics, a refusal is one printable line, and every payment that is counted is delivered, with an amount above zero.

#![no_main]

use std::io::{Cursor, Write as _};

use tercet_iso20022::table::{Options, read_payments};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

/// A workbook of names and contents that zero bytes separate. A change within a ready one would only break its checksum.
fn zipped(bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut zip, mut pieces) = (ZipWriter::new(Cursor::new(Vec::new())), bytes.split(|byte| *byte == 0));
    let stored = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    while let Some(name) = pieces.next() {
        zip.start_file(str::from_utf8(name).ok()?, stored).ok()?;
        zip.write_all(pieces.next()?).ok()?;
    }
    Some(zip.finish().ok()?.into_inner())
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // So that any bytes are tried as rows, too.
    let with_header = [b"id,date,from,to,amount,currency,uetr\n", bytes].concat();
    for file in [bytes, &with_header].into_iter().chain(zipped(bytes).as_deref()) {
        match read_payments(file, &Options::default(), &[]) {
            Ok(payments) => assert_eq!(payments.iter().filter(|one| one.amount > 0).count(), payments.len()),
            Err(error) => assert!(!error.to_string().contains(char::is_control)),
        }
    }
});
