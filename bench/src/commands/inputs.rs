//! Writes the files that the commands read.
//!
//! Invariant: a payment's references, banks and amount follow from its number, so a return or a POST can name it.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::clearing::bank;
use crate::load::{BUSINESS_DATE, CURRENCY};
use crate::switch::journal::{BANKS, postings, uetr};

/// The journal that every case uses.
pub(super) const JOURNAL: &str = "bench";
const LARGE_FILE: usize = 50_000;
const SMALL_FILE: usize = 10;
/// The last bank pays so many times, and is never paid.
const QUIET_PAYMENTS: usize = 10;
const FEE: usize = 30;

/// Writes the input `name` with `count` payments into `dir`, unless it is there.
pub(super) fn write(dir: &Path, name: &str, count: usize) -> Result<()> {
    let path = dir.join(name);
    if path.exists() {
        return Ok(());
    }
    let numbers = 0..count;
    match name {
        "pacs008" => messages(&path, &PACS008, count, LARGE_FILE),
        "small" => messages(&path, &PACS008, count, SMALL_FILE),
        "pacs004" => messages(&path, &PACS004, count, LARGE_FILE),
        "csv" => {
            fs::create_dir(&path)?;
            let header = "id,date,from,to,amount,currency,uetr".to_owned();
            lines(&path.join("rows.csv"), [header].into_iter().chain(numbers.map(|at| row(at, count))))?;
            lines(&path.join("rows.csv.done"), std::iter::empty::<&str>())
        }
        "payments" => lines(&path, numbers.map(|at| entry("PAYMENT", at, &with_first_bank(at, 0)))),
        "holds" => lines(&path, numbers.map(|at| entry("HOLD", at, &with_first_bank(at, 0)))),
        "fees" => lines(&path, numbers.map(|at| entry("PAYMENT", at, &with_first_bank(at, FEE)))),
        "posts" => {
            let receipts = BufReader::new(File::open(dir.join("append-holds.out"))?).lines();
            let posts = receipts.zip(numbers).map(|(receipt, at)| post(at, &receipt?));
            lines(&path, posts.collect::<Result<Vec<_>>>()?.into_iter())
        }
        "wallets" => lines(&path, numbers.map(wallet)),
        "top-ups" => lines(&path, numbers.map(top_up)),
        _ => bail!("there is no such input"),
    }
    .with_context(|| path.display().to_string())
}

fn lines(path: &Path, mut lines: impl Iterator<Item = impl std::fmt::Display>) -> Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    lines.try_for_each(|line| writeln!(file, "{line}"))?;
    Ok(file.flush()?)
}

/// A type of ISO 20022 message.
struct Message {
    version: &'static str,
    root: &'static str,
    transaction: fn(usize, usize) -> String,
}

const PACS008: Message = Message { version: "008.001.08", root: "FIToFICstmrCdtTrf", transaction: transfer };
const PACS004: Message = Message { version: "004.001.09", root: "PmtRtr", transaction: full_return };

fn messages(folder: &Path, message: &Message, count: usize, per_file: usize) -> Result<()> {
    fs::create_dir(folder)?;
    let Message { version, root, transaction } = message;
    (0..count).step_by(per_file).try_for_each(|first| {
        let numbers = first..count.min(first + per_file);
        let head = format!(
            "<Document xmlns=\"urn:iso:std:iso:20022:tech:xsd:pacs.{version}\"><{root}><GrpHdr><MsgId>{version}-{first}</MsgId>\
             <CreDtTm>{BUSINESS_DATE}T09:00:00Z</CreDtTm><NbOfTxs>{}</NbOfTxs><IntrBkSttlmDt>{BUSINESS_DATE}</IntrBkSttlmDt>\
             <SttlmInf><SttlmMtd>CLRG</SttlmMtd></SttlmInf></GrpHdr>",
            numbers.len()
        );
        let text = [head].into_iter().chain(numbers.map(|number| transaction(number, count)));
        lines(&folder.join(format!("{first:09}.xml")), text.chain([format!("</{root}></Document>")]))
    })
}

/// The payer, the payee and the decimal amount of one of `count` payments in a file.
fn terms(number: usize, count: usize) -> [String; 3] {
    let (postings, gap) = (postings(number), count / QUIET_PAYMENTS);
    let is_quiet = number.is_multiple_of(gap) && number / gap < QUIET_PAYMENTS;
    let payer = if is_quiet { bank(BANKS) } else { postings[0].account.clone() };
    [payer, postings[1].account.clone(), format!("{}.50", postings[0].amount)]
}

fn agent(tag: &str, bank: &str) -> String {
    format!("<{tag}><FinInstnId><ClrSysMmbId><MmbId>{bank}</MmbId></ClrSysMmbId></FinInstnId></{tag}>")
}

fn transfer(number: usize, count: usize) -> String {
    let ([payer, payee, amount], uetr) = (terms(number, count), uetr(number));
    let agents = agent("DbtrAgt", &payer) + &agent("CdtrAgt", &payee);
    format!(
        "<CdtTrfTxInf><PmtId><EndToEndId>E{number}</EndToEndId><TxId>T{number}</TxId><UETR>{uetr}</UETR></PmtId>\
         <IntrBkSttlmAmt Ccy=\"{CURRENCY}\">{amount}</IntrBkSttlmAmt><ChrgBr>SLEV</ChrgBr><Dbtr><Nm>Debtor {number}</Nm></Dbtr>\
         {agents}<Cdtr><Nm>Creditor {number}</Nm></Cdtr></CdtTrfTxInf>"
    )
}

fn full_return(number: usize, count: usize) -> String {
    let ([payer, payee, amount], uetr) = (terms(number, count), uetr(number));
    let agents = agent("InstgAgt", &payee) + &agent("InstdAgt", &payer);
    format!(
        "<TxInf><RtrId>R{number}</RtrId><OrgnlEndToEndId>E{number}</OrgnlEndToEndId><OrgnlTxId>T{number}</OrgnlTxId>\
         <OrgnlUETR>{uetr}</OrgnlUETR><RtrdIntrBkSttlmAmt Ccy=\"{CURRENCY}\">{amount}</RtrdIntrBkSttlmAmt>{agents}</TxInf>"
    )
}

fn row(number: usize, count: usize) -> String {
    let [payer, payee, amount] = terms(number, count);
    format!("T{number},{BUSINESS_DATE},{payer},{payee},{amount},{CURRENCY},{}", uetr(number))
}

fn posting(side: &str, account: &str, amount: usize) -> Value {
    json!({ "account": account, "side": side, "amount": amount, "currency": CURRENCY })
}

/// Any bank but the first and the last.
fn other_bank(number: usize) -> String {
    bank(1 + number % (BANKS - 1))
}

/// The postings of a payment that the first bank makes or gets. The payer also pays the fee.
pub(super) fn with_first_bank(number: usize, fee: usize) -> Vec<Value> {
    let (mut banks, amount) = ([bank(0), other_bank(number)], 100 + number % 9_973);
    banks.rotate_left(number % 2);
    let mut postings = vec![posting("DEBIT", &banks[0], amount + fee), posting("CREDIT", &banks[1], amount)];
    postings.extend((fee > 0).then(|| posting("CREDIT", "FEES", fee)));
    postings
}

fn entry(kind: &str, number: usize, postings: &[Value]) -> Value {
    let (uetr, end_to_end, transaction) = (uetr(number), format!("E{number}"), format!("T{number}"));
    json!({
        "key": format!("pay-{uetr}"), "kind": kind, "businessDate": BUSINESS_DATE, "postings": postings,
        "references": { "uetr": uetr, "endToEndId": end_to_end, "transactionId": transaction },
    })
}

fn post(number: usize, receipt: &str) -> Result<Value> {
    let hold: Value = serde_json::from_str(receipt)?;
    Ok(json!({
        "key": format!("post-{}", uetr(number)), "kind": "POST", "businessDate": BUSINESS_DATE,
        "postings": with_first_bank(number, 0),
        "link": { "relation": "POSTS", "key": hold["key"], "contentHash": hold["contentHash"] },
    }))
}

fn wallet(number: usize) -> Value {
    let name = format!("wallet-{number}");
    json!({ "key": name, "kind": "ACCOUNT", "businessDate": BUSINESS_DATE, "account": { "account": name, "role": "CUSTOMER" } })
}

/// A payment from another bank to a wallet of the first bank.
fn top_up(number: usize) -> Value {
    let debits = [other_bank(number), "pool".to_owned()].map(|account| posting("DEBIT", &account, 100));
    let credits = [bank(0), format!("wallet-{number}")].map(|account| posting("CREDIT", &account, 100));
    entry("PAYMENT", number, &[debits, credits].concat())
}
