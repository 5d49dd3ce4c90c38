//! The banks: they write files, hear what has become of their payments, and credit their customers with what is delivered.
//!
//! Invariants: every true payment is accepted; each is credited once, by its payee.

use std::collections::BTreeMap;
use std::path::Path;

use tercet_iso20022::read::read_xml;

use super::script::{BANKS, Payment, alias_of};
use super::{DATE, files_in, typed};
use crate::sim::cluster::Unmet;

/// The payee, the UETR, the currency and the amount.
type Credit = (String, String, String, i64);

#[derive(Default)]
pub(super) struct Banks {
    /// By id, with the key of its entry.
    accepted: BTreeMap<String, (Payment, String)>,
    /// By id: why a channel has refused it.
    refused: BTreeMap<String, String>,
    credited: BTreeMap<Credit, u32>,
}

fn agent(role: &str, bank: &str, uses_alias: bool) -> String {
    let id = match uses_alias {
        true => format!("<ClrSysMmbId><MmbId>{}</MmbId></ClrSysMmbId>", alias_of(bank)),
        false => format!("<BICFI>{bank}</BICFI>"),
    };
    format!("<{role}><FinInstnId>{id}</FinInstnId></{role}>")
}

/// The pacs.008 or pacs.004 of one payment or return. Its MsgId is the payment's id.
pub(super) fn message(payment: &Payment) -> String {
    let Payment { id, tx_id, uetr, from, to, currency, amount, uses_alias, returns, .. } = payment;
    let amount = typed(*amount);
    let (kind, root, transaction) = match returns {
        None => (
            "pacs.008.001.08",
            "FIToFICstmrCdtTrf",
            format!(
                "<CdtTrfTxInf><PmtId><EndToEndId>{id}</EndToEndId><TxId>{tx_id}</TxId><UETR>{uetr}</UETR></PmtId>\
                 <IntrBkSttlmAmt Ccy=\"{currency}\">{amount}</IntrBkSttlmAmt><ChrgBr>SLEV</ChrgBr>\
                 <Dbtr><Nm>Payer</Nm></Dbtr>{}{}<Cdtr><Nm>Payee</Nm></Cdtr></CdtTrfTxInf>",
                agent("DbtrAgt", from, *uses_alias),
                agent("CdtrAgt", to, false)
            ),
        ),
        Some(_) => (
            "pacs.004.001.09",
            "PmtRtr",
            format!(
                "<TxInf><RtrId>{id}</RtrId><OrgnlTxId>{tx_id}</OrgnlTxId><OrgnlUETR>{uetr}</OrgnlUETR>\
                 <RtrdIntrBkSttlmAmt Ccy=\"{currency}\">{amount}</RtrdIntrBkSttlmAmt>{}{}</TxInf>",
                agent("InstgAgt", from, false),
                agent("InstdAgt", to, false)
            ),
        ),
    };
    format!(
        "<Document xmlns=\"urn:iso:std:iso:20022:tech:xsd:{kind}\"><{root}><GrpHdr><MsgId>{id}</MsgId>\
         <CreDtTm>{DATE}T09:00:00</CreDtTm><NbOfTxs>1</NbOfTxs><IntrBkSttlmDt>{DATE}</IntrBkSttlmDt>\
         <SttlmInf><SttlmMtd>CLRG</SttlmMtd></SttlmInf></GrpHdr>{transaction}</{root}></Document>"
    )
}

/// The UETR, the currency and the amount of each credit in a delivered file.
fn credits_in(name: &str, text: String) -> Option<Vec<(String, String, i64)>> {
    if name.ends_with("credits.csv") {
        let mut rows = text.lines().map(|line| line.split(',').collect::<Vec<_>>());
        let header = rows.next()?;
        let credit = |row: Vec<&str>| {
            let cell = |name| Some((*row.get(header.iter().position(|column| *column == name)?)?).to_owned());
            Some((cell("uetr")?, cell("currency")?, cell("amount")?.replace('.', "").parse().ok()?))
        };
        return rows.map(credit).collect();
    }
    let messages = if name.contains("pacs") { read_xml(text.into_bytes()).ok()? } else { Vec::new() };
    let transactions = messages.iter().flat_map(|message| message.transactions());
    transactions
        .map(|one| Some((one.uetr.to_owned(), one.currency.to_owned(), one.amount?.minor_units)))
        .collect()
}

impl Banks {
    /// Notes a channel's answer: the key of the payment's entry, or why it is refused.
    pub(super) fn hear(&mut self, payment: &Payment, answer: Result<String, String>) {
        match answer {
            Ok(key) => drop(self.accepted.insert(payment.id.clone(), (payment.clone(), key))),
            Err(why) => drop(self.refused.insert(payment.id.clone(), why)),
        }
    }

    pub(super) fn key_of(&self, id: &str) -> Option<String> {
        self.accepted.get(id).map(|(_, key)| key.clone())
    }

    /// A channel may refuse a payment only if the other one has accepted it.
    pub(super) fn check_accepted(&self, payment: &Payment) -> Result<(), Unmet> {
        if self.accepted.contains_key(&payment.id) {
            return Ok(());
        }
        Err(format!(
            "refused: the true {payment:?} gets {}",
            self.refused.get(&payment.id).map_or("no answer", |why| why)
        ))
    }

    /// What a bank is paid, less what it pays.
    pub(super) fn net_of(&self, bank: &str, currency: &str) -> i64 {
        let payments =
            self.accepted.values().map(|(payment, _)| payment).filter(|payment| payment.currency == currency);
        payments
            .map(|payment| payment.amount * (i64::from(payment.to == bank) - i64::from(payment.from == bank)))
            .sum()
    }

    /// Each bank takes its files out of the outbox.
    pub(super) fn collect(&mut self, outbox: &Path) -> Result<(), Unmet> {
        for bank in BANKS {
            for (name, path) in files_in(&outbox.join(bank)) {
                let credits = std::fs::read_to_string(&path).ok().and_then(|text| credits_in(&name, text));
                for (uetr, currency, amount) in
                    credits.ok_or_else(|| format!("credited once: {bank} cannot read {name}"))?
                {
                    *self.credited.entry((bank.to_owned(), uetr, currency, amount)).or_default() += 1;
                }
                std::fs::remove_file(path).map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    pub(super) fn check_credits(&self) -> Result<(), Unmet> {
        let mut due = BTreeMap::<Credit, u32>::new();
        for (Payment { to, uetr, currency, amount, .. }, _) in self.accepted.values() {
            *due.entry(((*to).to_owned(), uetr.clone(), (*currency).to_owned(), *amount)).or_default() += 1;
        }
        match due
            .keys()
            .chain(self.credited.keys())
            .find(|credit| due.get(credit) != self.credited.get(credit))
        {
            None => Ok(()),
            Some(credit) => {
                let [due, credited] =
                    [&due, &self.credited].map(|counts| counts.get(credit).copied().unwrap_or(0));
                Err(format!(
                    "credited once: {credit:?} was accepted {due} times, and is credited {credited} times"
                ))
            }
        }
    }
}
