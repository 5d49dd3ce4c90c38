//! Reads bytes as a file of ISO 20022 messages. `node/iso20022/tests/data` has seeds, and the reader's tests mutate them, too.
//!
//! Invariants: nothing panics, and a payment without a fault has a date and an amount above zero.

#![no_main]

use tercet_iso20022::read::{Form, read_xml};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = Form::of(bytes);
    for message in read_xml(bytes.to_vec()).unwrap_or_default() {
        assert_eq!(message.transactions().count(), message.len());
        for one in message.transactions().filter(|one| one.fault.is_none() && message.kind.moves_money()) {
            assert!(one.date.is_some() && one.amount.is_some_and(|amount| amount.minor_units > 0));
        }
    }
});
