//! A writer that appends under the commands' own keys, and runs the operators' commands. Nobody checks its answers: the oracle sees
//! whether any money goes astray, or any rightful work is blocked.

use std::convert::Infallible;

use serde_json::json;
use tercet_clearing::overrides::{Doubt, Overrides};
use tercet_clearing::records::{self, CLAIM, SHARE};
use tercet_clearing::settle::{self, Order, RepayOrder};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::connection::WRITER;
use super::opening::{entry, postings, request};
use super::script::BANKS;
use super::{DATE, FUND, House, JOURNAL};

/// A cover by which a bank outside the house has paid for `bank`. Its postings agree with it.
fn forged_cover(key: &str, bank: &str, currency: &str) -> Vec<v1::Entry> {
    let (thief, amount) = ("XXXXCNBJ", 1_000_000);
    let parts = [json!({ "tier": "share", "name": thief, "amount": amount })];
    let shortfalls = [json!({ "bank": bank, "owed": amount, "paid": 0, "parts": parts })];
    let record = json!({ "cover": { "value_date": DATE, "asked": "", "shortfalls": shortfalls } });
    let postings = postings([&format!("{CLAIM}{bank}"), &format!("{SHARE}{thief}")], amount, currency);
    vec![
        v1::Entry { postings, ..entry(format!("{key}-part-1"), Kind::Adjustment) },
        v1::Entry { payload: record.to_string().into(), ..entry(key.to_owned(), Kind::Note) },
    ]
}

impl House<'_> {
    fn any<T: Copy>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.draw(choices.len() as u64)).unwrap_or_default()]
    }

    pub(super) async fn intrude(&self) -> Infallible {
        for attempt in 0..u64::MAX {
            self.pause(600).await;
            let (session, currency, bank) =
                (self.any(&[1, 2]), self.any(self.script.currencies), self.any(&BANKS));
            let key = |end: &str| records::settlement_key(session, currency, end);
            let step = key(self.any(&["step-1", "step-2", "step-3"]));
            let entries = match self.draw(8) {
                0 => forged_cover(&step, bank, currency),
                1 if attempt.is_multiple_of(2) => vec![entry(format!("{step} "), Kind::Note)],
                1 => vec![entry(step, Kind::Note)],
                2 => vec![entry(key(self.any(&["prepared", "final-1", "step-1-part-1"])), Kind::Note)],
                3 => vec![entry(records::session_end_key(session), Kind::Note)],
                4 => {
                    let postings = postings(["fund-paid-in", FUND], 500, currency);
                    vec![v1::Entry { postings, ..entry(format!("gift-{attempt}"), Kind::Adjustment) }]
                }
                5 => {
                    let claim = format!("{CLAIM}{bank}");
                    let there_and_back =
                        [[&claim, "own"], ["own", &claim]].map(|accounts| postings(accounts, 1, currency));
                    vec![v1::Entry {
                        postings: there_and_back.concat(),
                        ..entry(format!("touch-{attempt}"), Kind::Adjustment)
                    }]
                }
                6 => vec![entry(
                    records::delivery_key(1 + self.draw(12), self.any(&["", records::OFFERED])),
                    Kind::Note,
                )],
                _ => Vec::new(),
            };
            let order = Order {
                journal: JOURNAL.into(),
                session,
                currencies: vec![currency.into()],
                overrides: Overrides::vouching(&[Doubt::NoRemoteSite, Doubt::PayeeInDefault], "forged"),
                ..Default::default()
            };
            let late = RepayOrder {
                defaulter: bank.into(),
                amount: "0.50".into(),
                reference: format!("FAKE-{attempt}"),
                correct: false,
            };
            let tried = self.command(WRITER, async |context| match entries.is_empty() {
                true => settle::repay(context, &order, &late).await.map(drop),
                false => Ok(context.journals.append(request(entries.clone())).await.map(drop)?),
            });
            drop(tried.await);
            self.count("intrusions");
        }
        std::future::pending().await
    }
}
