//! Writes a pacs.002: what has become of each transaction of one message.
//!
//! Invariant: the report is valid whatever the answered message has held. A reference that is too long is cut, and a malformed UETR is left
//! out, so `StsId` gives each transaction's position in that message.

use std::io::Write;

use tercet_proto::canonical::BusinessDate;

use super::WriteError;
use super::xml::{Definition, Heading, Xml};

const DEFINITION: Definition = Definition { name: "pacs.002.001.10", root: "FIToFIPmtStsRpt" };

/// Stands for a text that the schema demands and nobody has given.
pub const NOT_PROVIDED: &str = "NOTPROVIDED";

/// The longest `AddtlInf`, in characters.
const SENTENCE_CHARS: usize = 105;

/// The status of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// ACSP: booked, and not settled yet.
    Accepted,
    /// ACWC: booked on a later date than it names.
    Changed,
    /// PDNG: not booked, but it may be later.
    Pending,
    /// RJCT: refused.
    Rejected,
}

impl Status {
    const ALL: [Self; 4] = [Self::Accepted, Self::Changed, Self::Pending, Self::Rejected];

    /// ISO's code.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Accepted => "ACSP",
            Self::Changed => "ACWC",
            Self::Pending => "PDNG",
            Self::Rejected => "RJCT",
        }
    }
}

/// How many transactions have each status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts([u64; 4]);

impl Counts {
    /// Counts one transaction.
    pub const fn add(&mut self, status: Status) {
        self.0[status as usize] += 1;
    }

    /// How many have this status.
    #[must_use]
    pub const fn of(&self, status: Status) -> u64 {
        self.0[status as usize]
    }

    /// The code for the whole message. One without transactions is rejected. Empty: ISO has none for pending beside rejected ones.
    #[must_use]
    pub fn group_status(&self) -> &'static str {
        match self.0.map(|count| count > 0) {
            [true, false, false, false] => Status::Accepted.code(),
            [_, true, false, false] => Status::Changed.code(),
            [false, false, true, false] => Status::Pending.code(),
            [false, false, false, _] => Status::Rejected.code(),
            [false, false, true, true] => "",
            _ => "PART",
        }
    }
}

/// Why something is not booked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusReason {
    /// ISO's code, such as `AM04`.
    pub code: &'static str,
    /// The same for people.
    pub sentence: String,
}

/// What a report says of the message as a whole.
#[derive(Debug, Clone)]
pub struct GroupStatus<'a> {
    /// The message's `MsgId`. It may be empty.
    pub message_id: &'a str,
    /// Its type, such as `pacs.008.001.08`. It may be empty.
    pub message_type: &'a str,
    /// The statuses of its transactions.
    pub counts: Counts,
    /// The fault that refuses all of it.
    pub reason: Option<StatusReason>,
}

/// What a report says of one transaction. Empty references are left out.
#[derive(Debug, Clone)]
pub struct TransactionStatus<'a> {
    /// Its place in its message, from 1.
    pub position: usize,
    /// Its `InstrId`, or the `RtrId` of a return.
    pub instruction_id: &'a str,
    /// Its `EndToEndId`.
    pub end_to_end_id: &'a str,
    /// Its `TxId`.
    pub tx_id: &'a str,
    /// Its `UETR`.
    pub uetr: &'a str,
    /// Its status.
    pub status: Status,
    /// Why it is not booked.
    pub reason: Option<StatusReason>,
    /// Where it is booked.
    pub booking: Option<Booking>,
}

/// Where a transaction is booked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Booking {
    /// Its entry's number, given as `ClrSysRef`.
    pub seq: u64,
    /// When it was recorded, in microseconds since 1970.
    pub recorded_at_us: i64,
    /// The business date in which it lies.
    pub date: BusinessDate,
}

/// Writes a report. If the heading's receiver is [`NOT_PROVIDED`], the document names none. With `is_member`, the receiver's name is no
/// BIC, whatever it looks like.
///
/// # Errors
/// Those of `out`, and a time outside the years 1 to 9999.
pub fn write<'a>(
    out: &mut impl Write,
    (heading, is_member): (&Heading<'_>, bool),
    group: &GroupStatus<'_>,
    transactions: impl Iterator<Item = TransactionStatus<'a>>,
) -> Result<(), WriteError> {
    let mut xml = Xml::begin_with_member(DEFINITION, heading, is_member.then(|| heading.to.to_owned()))?;
    xml.agent("InstgAgt", heading.from);
    if heading.to != NOT_PROVIDED {
        xml.agent("InstdAgt", heading.to);
    }
    xml.close("GrpHdr");
    write_group(&mut xml, group);
    for transaction in transactions {
        write_transaction(&mut xml, &transaction)?;
        xml.write_to(out)?;
    }
    xml.end(DEFINITION, heading).write_to(out)
}

fn write_group(xml: &mut Xml, group: &GroupStatus<'_>) {
    xml.open("OrgnlGrpInfAndSts");
    for (path, text) in [("OrgnlMsgId", group.message_id), ("OrgnlMsgNmId", group.message_type)] {
        xml.text(path, if text.is_empty() { NOT_PROVIDED } else { text }, 35);
    }
    let total: u64 = group.counts.0.iter().sum();
    if total > 0 {
        xml.text("OrgnlNbOfTxs", &total.to_string(), 15);
    }
    xml.text("GrpSts", group.counts.group_status(), 4);
    write_reason(xml, group.reason.as_ref());
    for status in Status::ALL.into_iter().filter(|status| group.counts.of(*status) > 0) {
        xml.open("NbOfTxsPerSts").text("DtldNbOfTxs", &group.counts.of(status).to_string(), 15);
        xml.text("DtldSts", status.code(), 4).close("NbOfTxsPerSts");
    }
    xml.close("OrgnlGrpInfAndSts");
}

fn write_transaction(xml: &mut Xml, transaction: &TransactionStatus<'_>) -> Result<(), WriteError> {
    xml.open("TxInfAndSts").text("StsId", &transaction.position.to_string(), 35);
    xml.text("OrgnlInstrId", transaction.instruction_id, 35);
    xml.text("OrgnlEndToEndId", transaction.end_to_end_id, 35).text("OrgnlTxId", transaction.tx_id, 35);
    xml.uetr("OrgnlUETR", transaction.uetr).text("TxSts", transaction.status.code(), 4);
    write_reason(xml, transaction.reason.as_ref());
    if let Some(booking) = transaction.booking {
        xml.time("AccptncDtTm", booking.recorded_at_us)?;
        xml.date("FctvIntrBkSttlmDt/Dt", &booking.date.to_string())?;
        xml.text("ClrSysRef", &booking.seq.to_string(), 35);
    }
    xml.close("TxInfAndSts");
    Ok(())
}

fn write_reason(xml: &mut Xml, reason: Option<&StatusReason>) {
    let Some(reason) = reason else { return };
    xml.open("StsRsnInf").text("Rsn/Cd", reason.code, 4);
    let sentence: Vec<char> = reason.sentence.chars().collect();
    for piece in sentence.chunks(SENTENCE_CHARS) {
        xml.text("AddtlInf", &String::from_iter(piece), SENTENCE_CHARS);
    }
    xml.close("StsRsnInf");
}

#[cfg(test)]
mod tests {
    use super::Status::{Accepted, Changed, Pending, Rejected};
    use super::*;

    fn counts(statuses: &[Status]) -> Counts {
        let mut counts = Counts::default();
        statuses.iter().for_each(|status| counts.add(*status));
        counts
    }

    #[test]
    fn a_message_has_the_status_of_its_transactions_or_is_part() {
        let cases: [(&[Status], &str); 9] = [
            (&[Accepted, Accepted], "ACSP"),
            (&[Changed], "ACWC"),
            (&[Accepted, Changed], "ACWC"),
            (&[Pending], "PDNG"),
            (&[Rejected], "RJCT"),
            (&[], "RJCT"),
            (&[Accepted, Rejected], "PART"),
            (&[Changed, Pending], "PART"),
            (&[Pending, Rejected], ""),
        ];
        for (statuses, code) in cases {
            assert_eq!(counts(statuses).group_status(), code, "{statuses:?}");
        }
    }

    #[test]
    fn odd_references_stay_within_the_schema() {
        let heading = Heading { id: "1", created_us: 0, from: "TERCET", to: NOT_PROVIDED, envelope: false };
        let group =
            GroupStatus { message_id: "", message_type: "", counts: counts(&[Rejected]), reason: None };
        let transaction = TransactionStatus {
            position: 7,
            instruction_id: "",
            end_to_end_id: &"e".repeat(36),
            tx_id: "<b>",
            uetr: "{{uetr}}",
            status: Rejected,
            reason: Some(StatusReason { code: "CH16", sentence: "s".repeat(106) }),
            booking: None,
        };
        let mut out = Vec::new();
        write(&mut out, (&heading, false), &group, [transaction].into_iter()).unwrap();
        let text: String = String::from_utf8(out).unwrap().lines().map(str::trim).collect();
        let expected = format!(
            "<StsId>7</StsId><OrgnlEndToEndId>{}</OrgnlEndToEndId><OrgnlTxId>&lt;b&gt;</OrgnlTxId><TxSts>RJCT</TxSts>\
             <StsRsnInf><Rsn><Cd>CH16</Cd></Rsn><AddtlInf>{}</AddtlInf><AddtlInf>s</AddtlInf></StsRsnInf></TxInfAndSts>",
            "e".repeat(35),
            "s".repeat(105)
        );
        assert!(text.contains(&expected), "{text}");
        assert!(
            text.contains("<OrgnlMsgId>NOTPROVIDED</OrgnlMsgId>") && !text.contains("InstdAgt"),
            "{text}"
        );
    }
}
