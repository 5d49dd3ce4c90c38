//! Sessions and steps for the tests of this crate and of `tercet_clearing`.

use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use super::deed::{Cover, Deed};
use super::waterfall::{Part, Shortfall};

pub fn session(number: u32, stages: &[Stage]) -> v1::Session {
    let reached = |(stage, code): (&Stage, &str)| v1::SessionSettlement {
        currency: code.into(),
        stage: (*stage).into(),
        ..Default::default()
    };
    let settlements = stages.iter().zip(["CNY", "USD"]).map(reached).collect();
    v1::Session { number, business_date: "2026-01-05".into(), settlements, ..Default::default() }
}

pub fn cover(bank: &str, paid: i64, parts: Vec<Part>) -> Deed {
    let shortfalls = vec![Shortfall { bank: bank.into(), owed: 1_000, paid, parts }];
    Deed::Cover(Cover { value_date: "2026-01-06".into(), asked: String::new(), shortfalls })
}
