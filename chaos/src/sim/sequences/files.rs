//! The files that the banks send, and what a bank reads in those that it collects. It uses none of Tercet's readers or writers.

use std::collections::BTreeSet;
use std::path::Path;

use super::events::Event;
use crate::sim::house::{files_in, typed};

pub(super) const A: &str = "AAAACNBJ";
pub(super) const B: &str = "BBBBCNSH";
pub(super) const C: &str = "CCCCCNGZ";
pub(super) const D: &str = "DDDDCNCD";
/// The account that collects fees.
pub(super) const SWITCH: &str = "SWITCH";

pub(super) const UETR: &str = "7e2ce700-0000-4000-8000-000000000001";
/// The account of the customer who is paid.
pub(super) const CUSTOMER: &str = "6200001";
/// In minor units.
pub(super) const AMOUNT: i64 = 10_000;
/// A sends its pacs.008 in another version than Tercet delivers.
pub(super) const PACS_008: &str = "pacs.008.001.13";

fn agent(name: &str, bank: &str) -> String {
    format!("<{name}><FinInstnId><BICFI>{bank}</BICFI></FinInstnId></{name}>")
}

fn transfer(tx_id: &str, parties: &str) -> String {
    format!(
        "<CdtTrfTxInf><PmtId><InstrId>I1</InstrId><EndToEndId>E1</EndToEndId><TxId>{tx_id}</TxId><UETR>{UETR}</UETR></PmtId>\
<IntrBkSttlmAmt Ccy=\"CNY\">{}</IntrBkSttlmAmt>{parties}<RmtInf><Ustrd>{CUSTOMER}</Ustrd></RmtInf></CdtTrfTxInf>",
        typed(AMOUNT)
    )
}

fn give_back(id: &str, amount: i64, to: &str) -> String {
    format!(
        "<TxInf><RtrId>{id}</RtrId><OrgnlTxId>T1</OrgnlTxId><OrgnlUETR>{UETR}</OrgnlUETR>\
<RtrdIntrBkSttlmAmt Ccy=\"CNY\">{}</RtrdIntrBkSttlmAmt>{}{}</TxInf>",
        typed(amount),
        agent("InstgAgt", B),
        agent("InstdAgt", to)
    )
}

/// The file that a bank sends for an event on a date. None: the event has no file.
pub(super) fn file_of(event: Event, message_id: &str, date: &str) -> Option<String> {
    let customers = |from, to| {
        let banks = agent("DbtrAgt", from) + &agent("CdtrAgt", to);
        format!("<ChrgBr>SLEV</ChrgBr><Dbtr><Nm>Mill</Nm></Dbtr>{banks}<Cdtr><Nm>Freight</Nm></Cdtr>")
    };
    let returned = |transaction| ("pacs.004.001.09", "PmtRtr", transaction);
    let (definition, root, transaction) = match event {
        Event::Row => {
            let header = "id,date,from,to,amount,currency,uetr,payee_account";
            return Some(format!("{header}\nT1,{date},{A},{B},{},CNY,{UETR},{CUSTOMER}\n", typed(AMOUNT)));
        }
        Event::Pacs008 => (PACS_008, "FIToFICstmrCdtTrf", transfer("T1", &customers(A, B))),
        Event::Pacs009 => {
            ("pacs.009.001.08", "FICdtTrf", transfer("T1", &(agent("Dbtr", A) + &agent("Cdtr", B))))
        }
        Event::Onward => ("pacs.008.001.08", "FIToFICstmrCdtTrf", transfer("B1", &customers(B, C))),
        Event::ReturnFile => returned(give_back("R1", AMOUNT / 2, A)),
        Event::ReturnAll => returned(give_back("R2", AMOUNT, A)),
        Event::ReturnToOther => returned(give_back("R3", AMOUNT / 2, C)),
        _ => return None,
    };
    Some(format!(
        "<Document xmlns=\"urn:iso:std:iso:20022:tech:xsd:{definition}\"><{root}><GrpHdr><MsgId>{message_id}</MsgId>\
<CreDtTm>{date}T09:00:00</CreDtTm><NbOfTxs>1</NbOfTxs><IntrBkSttlmDt>{date}</IntrBkSttlmDt>\
<SttlmInf><SttlmMtd>CLRG</SttlmMtd></SttlmInf></GrpHdr>{transaction}</{root}></Document>"
    ))
}

/// What a bank is told to credit.
#[derive(Debug)]
pub(super) struct Credit {
    pub(super) amount: i64,
    /// Empty: the file does not say.
    pub(super) from: String,
    pub(super) names_customer: bool,
    /// What a pacs.004 says of its payment: the amount, and the definition of its message.
    pub(super) original: Option<(i64, String)>,
}

/// The text of the first element with this name. The name may end with attributes.
fn text_of<'x>(xml: &'x str, name: &str) -> &'x str {
    let start = xml.split_once(&format!("<{name}>")).unwrap_or_default().1;
    start.split('<').next().unwrap_or_default()
}

fn minor_units(text: &str) -> i64 {
    text.replace('.', "").parse().unwrap_or(-1)
}

/// The credits in a bank's folder. The bank drops a return whose id it has seen, as ISO 20022 lets it.
pub(super) fn credits_in(folder: &Path) -> std::io::Result<Vec<Credit>> {
    let (mut credits, mut return_ids) = (Vec::new(), BTreeSet::new());
    for (name, path) in files_in(folder) {
        let text = std::fs::read_to_string(path)?;
        for row in text.lines().skip(1).filter(|_| name.ends_with(".credits.csv")) {
            let cell = |at| row.split(',').nth(at).unwrap_or_default();
            let (amount, from) = (minor_units(cell(7)), cell(4).to_owned());
            credits.push(Credit { amount, from, names_customer: row.contains(CUSTOMER), original: None });
        }
        for transaction in text.split("<CdtTrfTxInf>").skip(1).chain(text.split("<TxInf>").skip(1)) {
            let amount = |name| minor_units(text_of(transaction, &format!("{name} Ccy=\"CNY\"")));
            let (is_return, id) = (name.ends_with(".pacs004.xml"), text_of(transaction, "RtrId"));
            if id.is_empty() || return_ids.insert(id.to_owned()) {
                credits.push(Credit {
                    amount: amount(if is_return { "RtrdIntrBkSttlmAmt" } else { "IntrBkSttlmAmt" }),
                    from: text_of(transaction.split_once("<InstgAgt>").unwrap_or_default().1, "BICFI")
                        .to_owned(),
                    names_customer: transaction.contains(CUSTOMER),
                    original: is_return.then(|| {
                        (amount("OrgnlIntrBkSttlmAmt"), text_of(transaction, "OrgnlMsgNmId").to_owned())
                    }),
                });
            }
        }
    }
    Ok(credits)
}
