//! Reads bytes as a CSV or xlsx file of payments. The tests in `node/iso20022/src/table/tests/mutations.rs` do the same from seeds.
//!
//! Invariants: nothing panics, a refusal is one printable line, and every payment that is counted is delivered, with an amount above zero.

#![no_main]

use tercet_iso20022::table::{Options, read_payments};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // So that any bytes are tried as rows, too.
    let with_header = [b"id,date,from,to,amount,currency,uetr\n", bytes].concat();
    for file in [bytes, &with_header] {
        match read_payments(file, &Options::default(), &[]) {
            Ok(payments) => assert_eq!(payments.iter().filter(|one| one.amount > 0).count(), payments.len()),
            Err(error) => assert!(!error.to_string().contains(char::is_control)),
        }
    }
});
