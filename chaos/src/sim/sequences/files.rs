//! The payment's references, and the files that the banks send.

use super::events::Event;
use crate::sim::bank_files::{A, B, C, Header, agent, amount, element, message};
use crate::sim::house::typed;

/// The account that collects fees.
pub(super) const SWITCH: &str = "SWITCH";

const OTHER_UETR: &str = "7e2ce700-0000-4000-8000-000000000002";
/// The account of the customer who is paid.
pub(super) const CUSTOMER: &str = "6200001";
/// In minor units.
pub(super) const AMOUNT: i64 = 10_000;
/// A sends its pacs.008 in another version than Tercet delivers.
pub(super) const PACS_008: &str = "pacs.008.001.13";

fn transfer([end_to_end_id, tx_id, uetr]: [&str; 3], parties: &str) -> String {
    format!(
        "<CdtTrfTxInf><PmtId><InstrId>I1</InstrId><EndToEndId>{end_to_end_id}</EndToEndId><TxId>{tx_id}</TxId>{}</PmtId>\
{}{parties}<RmtInf><Ustrd>{CUSTOMER}</Ustrd></RmtInf></CdtTrfTxInf>",
        element("UETR", uetr),
        amount("IntrBkSttlmAmt", AMOUNT)
    )
}

/// The file that a bank sends for an event on a date. `uetr` may be empty. None: the event has no file.
pub(super) fn file_of(event: Event, uetr: &str, id: &str, date: &str) -> Option<String> {
    let customers = |from, to| {
        let banks = agent("DbtrAgt", from) + &agent("CdtrAgt", to);
        format!("<ChrgBr>SLEV</ChrgBr><Dbtr><Nm>Mill</Nm></Dbtr>{banks}<Cdtr><Nm>Freight</Nm></Cdtr>")
    };
    let returned = |id: &str, minor_units, to| {
        let rest = [
            element("OrgnlUETR", uetr),
            amount("RtrdIntrBkSttlmAmt", minor_units),
            agent("InstgAgt", B),
            agent("InstdAgt", to),
        ];
        let rest = rest.concat();
        ("pacs.004.001.09", format!("<TxInf><RtrId>{id}</RtrId><OrgnlTxId>T1</OrgnlTxId>{rest}</TxInf>"))
    };
    let own = ["E1", "T1", uetr];
    let (definition, transaction) = match event {
        Event::Row => {
            let header = "id,date,from,to,amount,currency,uetr,payee_account";
            return Some(format!("{header}\nT1,{date},{A},{B},{},CNY,{uetr},{CUSTOMER}\n", typed(AMOUNT)));
        }
        Event::Pacs008 => (PACS_008, transfer(own, &customers(A, B))),
        Event::Pacs009 => ("pacs.009.001.08", transfer(own, &(agent("Dbtr", A) + &agent("Cdtr", B)))),
        Event::Similar if uetr.is_empty() => (PACS_008, transfer(["E1", "T2", ""], &customers(A, B))),
        Event::Similar => (PACS_008, transfer(["E2", "T1", OTHER_UETR], &customers(A, B))),
        Event::Onward => ("pacs.008.001.08", transfer(["E1", "B1", uetr], &customers(B, C))),
        Event::ReturnFile => returned("R1", AMOUNT / 2, A),
        Event::ReturnAll => returned("R2", AMOUNT, A),
        Event::ReturnToOther => returned("R3", AMOUNT / 2, C),
        _ => return None,
    };
    Some(message(Header { definition, id, date, count: 1, returning_bank: None }, &transaction))
}
