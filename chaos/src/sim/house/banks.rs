//! The banks: they write files, hear what has become of their payments, and credit their customers with what is delivered.
//!
//! Invariants: every true payment is accepted; each is credited once, by its payee.

use std::collections::BTreeMap;
use std::path::Path;

use super::script::{BANKS, Payment, alias_of};
use super::typed;
use crate::sim::cluster::Unmet;
use crate::sim::gateway::{Credit, Gateway};

#[derive(Default)]
pub(super) struct Banks {
    /// By id, with the key of its entry.
    accepted: BTreeMap<String, (Payment, String)>,
    /// By id: why a channel has refused it.
    refused: BTreeMap<String, String>,
    gateways: BTreeMap<&'static str, Gateway>,
}

fn agent(role: &str, bank: &str, uses_alias: bool) -> String {
    let id = match uses_alias {
        true => format!("<ClrSysMmbId><MmbId>{}</MmbId></ClrSysMmbId>", alias_of(bank)),
        false => format!("<BICFI>{bank}</BICFI>"),
    };
    format!("<{role}><FinInstnId>{id}</FinInstnId></{role}>")
}

/// The pacs.008 or pacs.004 of one payment or return. Its MsgId is the payment's id.
pub(super) fn message(payment: &Payment, date: &str) -> String {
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
         <CreDtTm>{date}T09:00:00</CreDtTm><NbOfTxs>1</NbOfTxs><IntrBkSttlmDt>{date}</IntrBkSttlmDt>\
         <SttlmInf><SttlmMtd>CLRG</SttlmMtd></SttlmInf></GrpHdr>{transaction}</{root}></Document>"
    )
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
        let credits =
            payments.flat_map(|payment| payment.credits().map(|(to, amount)| (payment.from, to, amount)));
        credits.map(|(from, to, amount)| amount * (i64::from(to == bank) - i64::from(from == bank))).sum()
    }

    /// Each bank takes its files out of the outbox.
    pub(super) fn collect(&mut self, outbox: &Path) -> Result<(), Unmet> {
        BANKS.into_iter().try_for_each(|bank| self.gateways.entry(bank).or_default().collect(bank, outbox))
    }

    /// What each bank answers when it is asked for its last file.
    pub(super) fn last_files(&mut self) -> BTreeMap<String, u64> {
        // The former participant still has an account, so it is asked, too.
        let former = alias_of(BANKS[BANKS.len() - 1]);
        BANKS
            .into_iter()
            .chain([former.as_str()])
            .map(|bank| (bank.to_owned(), self.gateways.get_mut(bank).map_or(0, Gateway::tell_last_file)))
            .collect()
    }

    pub(super) fn check_credits(&self) -> Result<(), Unmet> {
        let [mut due, mut credited] = [(); 2].map(|()| BTreeMap::<Credit, u32>::new());
        for (payment, _) in self.accepted.values() {
            for (to, amount) in payment.credits() {
                *due.entry((to.to_owned(), payment.uetr.clone(), payment.currency.to_owned(), amount))
                    .or_default() += 1;
            }
        }
        for credit in self.gateways.values().flat_map(Gateway::credits) {
            *credited.entry(credit.clone()).or_default() += 1;
        }
        match due.keys().chain(credited.keys()).find(|credit| due.get(credit) != credited.get(credit)) {
            None => Ok(()),
            Some(credit) => {
                let [due, credited] =
                    [&due, &credited].map(|counts| counts.get(credit).copied().unwrap_or(0));
                Err(format!(
                    "credited once: {credit:?} was accepted {due} times, and is credited {credited} times"
                ))
            }
        }
    }
}
