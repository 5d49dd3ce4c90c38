//! How a bank writes its messages, and what it reads in the files that it collects. It uses none of Tercet's readers or writers.

use std::collections::BTreeSet;
use std::path::Path;

use super::gateway::files_in;
use super::house::typed;

pub(super) const A: &str = "AAAACNBJ";
pub(super) const B: &str = "BBBBCNSH";
pub(super) const C: &str = "CCCCCNGZ";
pub(super) const D: &str = "DDDDCNCD";

/// An element. One without content is left out.
pub(super) fn element(name: &str, content: &str) -> String {
    if content.is_empty() { String::new() } else { format!("<{name}>{content}</{name}>") }
}

pub(super) fn agent(name: &str, bank: &str) -> String {
    format!("<{name}><FinInstnId><BICFI>{bank}</BICFI></FinInstnId></{name}>")
}

pub(super) fn amount(name: &str, minor_units: i64) -> String {
    format!("<{name} Ccy=\"CNY\">{}</{name}>", typed(minor_units))
}

/// What a message says before its transactions.
#[derive(Clone, Copy)]
pub(super) struct Header<'a> {
    /// Such as `pacs.008.001.08`.
    pub(super) definition: &'a str,
    pub(super) id: &'a str,
    pub(super) date: &'a str,
    pub(super) count: usize,
    /// The bank that sends a group return.
    pub(super) returning_bank: Option<&'a str>,
}

pub(super) fn message(header: Header<'_>, body: &str) -> String {
    let Header { definition, id, date, count, returning_bank } = header;
    let root = match definition.get(..8) {
        Some("pacs.004") => "PmtRtr",
        Some("pacs.009") => "FICdtTrf",
        _ => "FIToFICstmrCdtTrf",
    };
    let (flag, sender) =
        returning_bank.map(|bank| ("<GrpRtr>true</GrpRtr>", agent("InstgAgt", bank))).unwrap_or_default();
    format!(
        "<Document xmlns=\"urn:iso:std:iso:20022:tech:xsd:{definition}\"><{root}><GrpHdr><MsgId>{id}</MsgId>\
<CreDtTm>{date}T09:00:00</CreDtTm><NbOfTxs>{count}</NbOfTxs>{flag}<IntrBkSttlmDt>{date}</IntrBkSttlmDt>\
<SttlmInf><SttlmMtd>CLRG</SttlmMtd></SttlmInf>{sender}</GrpHdr>{body}</{root}></Document>"
    )
}

/// What a bank is told to credit.
#[derive(Debug, Clone, Default)]
pub(super) struct Credit {
    pub(super) seq: u64,
    pub(super) amount: i64,
    /// Empty: the file does not say.
    pub(super) from: String,
    /// The transaction or the row.
    pub(super) text: String,
    /// The id and the definition of the message that has brought it. A row has none.
    pub(super) message: Option<[String; 2]>,
    /// The seq of the payment that it gives back, or 0.
    pub(super) original_seq: u64,
    /// What a pacs.004 says of its payment: the amount, and the definition of its message.
    pub(super) original: Option<(i64, String)>,
}

/// The text of the first element with this name. The name may end with attributes.
pub(super) fn text_of<'x>(xml: &'x str, name: &str) -> &'x str {
    let start = xml.split_once(&format!("<{name}>")).unwrap_or_default().1;
    start.split('<').next().unwrap_or_default()
}

fn minor_units(text: &str) -> i64 {
    text.replace('.', "").parse().unwrap_or(-1)
}

pub(super) fn amount_of(xml: &str, name: &str) -> i64 {
    minor_units(text_of(xml, &format!("{name} Ccy=\"CNY\"")))
}

pub(super) fn agent_of<'x>(xml: &'x str, name: &str) -> &'x str {
    text_of(xml.split_once(&format!("<{name}>")).unwrap_or_default().1, "BICFI")
}

/// Takes the files out of a bank's folder, and reads their credits. The bank drops a return whose id it has just seen, as ISO 20022 lets it.
pub(super) fn collect_credits(folder: &Path) -> std::io::Result<Vec<Credit>> {
    let (mut credits, mut return_ids) = (Vec::new(), BTreeSet::new());
    for (name, path) in files_in(folder) {
        let text = std::fs::read_to_string(&path)?;
        std::fs::remove_file(path)?;
        for row in text.lines().skip(1).filter(|_| name.ends_with(".credits.csv")) {
            let cell = |at| row.split(',').nth(at).unwrap_or_default();
            credits.push(Credit {
                seq: cell(1).parse().unwrap_or(0),
                amount: minor_units(cell(7)),
                from: cell(4).to_owned(),
                text: row.to_owned(),
                original_seq: cell(13).parse().unwrap_or(0),
                ..Credit::default()
            });
        }
        let is_return = name.ends_with(".pacs004.xml");
        let definition = text.split_once(":xsd:").and_then(|(_, rest)| rest.get(..15)).unwrap_or_default();
        for transaction in text.split(if is_return { "<TxInf>" } else { "<CdtTrfTxInf>" }).skip(1) {
            let (from, id) = (agent_of(transaction, "InstgAgt"), text_of(transaction, "RtrId"));
            if !id.is_empty() && !return_ids.insert([from, id].map(str::to_owned)) {
                continue;
            }
            credits.push(Credit {
                seq: text_of(transaction, "ClrSysRef").parse().unwrap_or(0),
                amount: amount_of(
                    transaction,
                    if is_return { "RtrdIntrBkSttlmAmt" } else { "IntrBkSttlmAmt" },
                ),
                from: from.to_owned(),
                text: transaction.to_owned(),
                message: Some([text_of(&text, "MsgId"), definition].map(str::to_owned)),
                original_seq: text_of(transaction, "OrgnlClrSysRef").parse().unwrap_or(0),
                original: is_return.then(|| {
                    let definition = text_of(transaction, "OrgnlMsgNmId").to_owned();
                    (amount_of(transaction, "OrgnlIntrBkSttlmAmt"), definition)
                }),
            });
        }
    }
    Ok(credits)
}
