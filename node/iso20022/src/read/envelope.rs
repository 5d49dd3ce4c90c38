//! Reads what lies outside of the messages: business headers, and documents of other types.
//!
//! Invariants: a document that is not read is listed, once; an element that holds a message is an envelope, and no document.

use std::sync::Arc;

use crate::message::{Header, OtherMessage};

/// Elements that are a message or a transaction wherever they stand, with their types.
const ROOTS: [(&str, &str); 24] = [
    ("FIToFICstmrDrctDbt", "pacs.003"),
    ("FIToFIPmtRvsl", "pacs.007"),
    ("FIDrctDbt", "pacs.010"),
    ("FIToFIPmtStsReq", "pacs.028"),
    ("MulSttlmReq", "pacs.029"),
    ("CstmrCdtTrfInitn", "pain.001"),
    ("CstmrPmtStsRpt", "pain.002"),
    ("CstmrPmtRvsl", "pain.007"),
    ("CstmrDrctDbtInitn", "pain.008"),
    ("CdtrPmtActvtnReq", "pain.013"),
    ("CdtrPmtActvtnReqStsRpt", "pain.014"),
    ("ModfyTx", "camt.007"),
    ("CclTx", "camt.008"),
    ("RsltnOfInvstgtn", "camt.029"),
    ("LqdtyCdtTrf", "camt.050"),
    ("LqdtyDbtTrf", "camt.051"),
    ("BkToCstmrAcctRpt", "camt.052"),
    ("CstmrPmtCxlReq", "camt.055"),
    ("FIToFIPmtCxlReq", "camt.056"),
    ("NtfctnToRcv", "camt.057"),
    ("NtfctnToRcvStsRpt", "camt.059"),
    ("CdtTrfTxInf", ""),
    ("DrctDbtTxInf", ""),
    ("TxInf", ""),
];

/// The types that only tell, beside those that are read.
const REPORTS: [&str; 14] = [
    "admi.002", "admi.004", "admi.007", "admi.011", "camt.004", "camt.006", "camt.019", "camt.025",
    "camt.029", "camt.052", "camt.059", "camt.086", "pain.002", "pain.014",
];

/// The types whose elements an envelope may borrow.
const BORROWED: [&str; 6] = ["pacs.008", "pacs.009", "pacs.004", "pacs.002", "camt.053", "camt.054"];

/// An open element.
#[derive(Debug)]
struct Open {
    depth: usize,
    line: u32,
    name: String,
    /// The type that its namespace names.
    kind: Option<String>,
    /// How many messages and other documents there were before it.
    before: (usize, usize),
    has_children: bool,
    /// Whether it has the header of a message, or a document as its text.
    has_document_content: bool,
}

/// Receives the elements outside of messages.
#[derive(Debug, Default)]
pub(super) struct Envelope {
    open: Vec<Open>,
    text: String,
    header: Arc<Header>,
    /// The depth of the header's element, and whether a document has followed it.
    header_place: (usize, bool),
    messages: usize,
    pub(super) others: Vec<OtherMessage>,
}

/// The `pacs.003` of a namespace that has `pacs.003.001` in it.
fn kind_of(namespace: &str) -> Option<&str> {
    let fits = |(byte, shape): (&u8, u8)| match shape {
        b'a' => byte.is_ascii_lowercase(),
        b'0' => byte.is_ascii_digit(),
        _ => *byte == shape,
    };
    let at = namespace.as_bytes().windows(12).position(|part| part.iter().zip(*b"aaaa.000.000").all(fits))?;
    namespace.get(at..at + 8).filter(|kind| !kind.starts_with("head"))
}

impl Envelope {
    /// Whether a message that begins here is only an attachment of another document.
    pub(super) fn is_attachment(&self) -> bool {
        self.open.iter().any(|open| open.name == "SplmtryData")
    }

    /// A message begins. Returns its header.
    pub(super) fn message(&mut self) -> Arc<Header> {
        self.messages += 1;
        self.header_place.1 = true;
        Arc::clone(&self.header)
    }

    /// An element begins within `depth` others.
    pub(super) fn open(&mut self, depth: usize, line: u32, name: &str, namespace: &str) {
        if let Some(parent) = self.open.last_mut() {
            parent.has_children = true;
            parent.has_document_content |= matches!(name, "GrpHdr" | "Assgnmt");
        }
        if name == "AppHdr" {
            self.forget_header();
            self.header_place = (depth, false);
        }
        self.text.clear();
        self.open.push(Open {
            depth,
            line,
            name: cut(name, 35).to_owned(),
            kind: kind_of(namespace).map(str::to_owned),
            before: (self.messages, self.others.len()),
            has_children: false,
            has_document_content: false,
        });
    }

    /// A text within `depth` elements.
    pub(super) fn text(&mut self, depth: usize, text: &str) {
        if let Some(open) = self.open.last_mut().filter(|open| open.depth + 1 == depth) {
            open.has_document_content |= text.contains("Document xmlns");
            self.text.push_str(cut(text.trim(), 140));
        }
    }

    /// An element ends within `depth` others.
    pub(super) fn close(&mut self, depth: usize) {
        let Some(closed) = self.open.pop_if(|open| open.depth == depth) else { return };
        let text = std::mem::take(&mut self.text);
        if let Some(at) = self.open.iter().position(|open| open.name == "AppHdr") {
            let path: Vec<&str> = self.open[at + 1..].iter().chain([&closed]).map(|it| &*it.name).collect();
            read_header(Arc::make_mut(&mut self.header), &path, &text);
        } else if closed.name == "TstCode" {
            Arc::make_mut(&mut self.header).test_code = text;
        } else if let Some(other) = self.other(&closed) {
            self.others.truncate(closed.before.1);
            self.others.push(other);
            self.header_place.1 = true;
        }
        if self.header_place.1 && depth < self.header_place.0 {
            self.forget_header();
        }
    }

    fn forget_header(&mut self) {
        self.header = Arc::new(Header { test_code: self.header.test_code.clone(), ..Header::default() });
        self.header_place = (0, false);
    }

    /// The document that an element is.
    fn other(&self, closed: &Open) -> Option<OtherMessage> {
        let root = ROOTS.iter().find(|(name, _)| *name == closed.name).map(|(_, kind)| *kind);
        let kind = closed.kind.as_deref().filter(|kind| !BORROWED.contains(kind));
        let begins_kind = kind.is_some() && self.open.last().is_none_or(|parent| parent.kind != closed.kind);
        let is_wrapper = (closed.name == "Document" || begins_kind) && closed.has_children;
        let is_document = root.is_some()
            || closed.has_document_content
            || is_wrapper && closed.before.1 == self.others.len();
        (is_document && closed.before.0 == self.messages).then(|| {
            let name = root.filter(|kind| !kind.is_empty()).or(kind).unwrap_or(&closed.name);
            OtherMessage { line: closed.line, name: name.to_owned(), is_report: REPORTS.contains(&name) }
        })
    }
}

/// Takes the text at a path within `AppHdr`. A BIC counts before other identifiers.
fn read_header(header: &mut Header, path: &[&str], text: &str) {
    match path {
        _ if text.is_empty() => {}
        ["BizSvc"] => text.clone_into(&mut header.service),
        ["CpyDplct"] => text.clone_into(&mut header.copy),
        ["Fr", .., "BICFI" | "BIC" | "AnyBIC"] => without_main_branch(text).clone_into(&mut header.sender),
        ["Fr", .., "MmbId"] | ["Fr", .., "Othr", "Id"] if header.sender.is_empty() => {
            text.clone_into(&mut header.sender);
        }
        _ => {}
    }
}

/// A BIC without the branch code `XXX`.
pub(super) fn without_main_branch(bic: &str) -> &str {
    bic.strip_suffix("XXX").filter(|bank| bank.len() == 8).unwrap_or(bic)
}

pub(super) fn cut(text: &str, characters: usize) -> &str {
    text.char_indices().nth(characters).map_or(text, |(end, _)| &text[..end])
}

#[cfg(test)]
mod tests {
    use crate::read::read_contents;

    const PAYMENT: &str = "<Document><FICdtTrf><GrpHdr><MsgId>M</MsgId></GrpHdr></FICdtTrf></Document>";

    #[test]
    fn every_document_beside_a_message_is_listed_once() {
        let attached = format!("<Doc><GrpHdr/><SplmtryData><Envlp>{PAYMENT}</Envlp></SplmtryData></Doc>");
        for (beside, expected) in [
            ("<Hdr><Count>1</Count></Hdr><Document/>", ""),
            ("<AppHdr xmlns='urn:head.001.001.02'><Sgntr><Document><a/></Document></Sgntr></AppHdr>", ""),
            ("<Hdr><p:Agt xmlns:p='urn:pacs.008.001.08'><p:Nm/></p:Agt></Hdr>", ""),
            ("<Document><FIToFIPmtRvsl><GrpHdr/><TxInf/><TxInf/></FIToFIPmtRvsl></Document>", "pacs.007"),
            ("<FIToFIPmtCxlReq/><Document><CstmrCdtTrfInitn/></Document>", "camt.056 pain.001"),
            ("<Document xmlns='urn:x:camt.087.001.06'><Req><a/></Req></Document>", "camt.087"),
            ("<p:Req xmlns:p='urn:x:acmt.023.001.03'><p:a/></p:Req>", "acmt.023"),
            ("<Document><Orders><Order/></Orders></Document>", "Document"),
            ("<Orders><GrpHdr/></Orders><CdtTrfTxInf/>", "Orders CdtTrfTxInf"),
            ("<Body><![CDATA[<Document xmlns='a'/>]]></Body>", "Body"),
            ("<Document><BkToCstmrAcctRpt/></Document>", "(camt.052)"),
            (&attached, "Doc"),
        ] {
            let (messages, others) =
                read_contents(format!("<Bulk><GrpHdr/>{beside}{PAYMENT}</Bulk>").into(), None).unwrap();
            let names =
                others.into_iter().map(|it| if it.is_report { format!("({})", it.name) } else { it.name });
            assert_eq!((messages.len(), &*names.collect::<Vec<_>>().join(" ")), (1, expected), "{beside}");
        }
    }

    #[test]
    fn a_header_holds_for_the_messages_of_its_envelope() {
        let from = |id: &str| format!("<Fr><FIId><FinInstnId>{id}</FinInstnId></FIId></Fr>");
        let (bic, member) =
            (from("<BICFI>AAAACNBJXXX</BICFI>"), from("<ClrSysMmbId><MmbId>7</MmbId></ClrSysMmbId>"));
        let text = format!(
            "<Bulk><TstCode>P</TstCode>\
             <E><AppHdr>{bic}<CpyDplct>COPY</CpyDplct><Rltd>{member}<BizSvc>TEST</BizSvc></Rltd></AppHdr>{PAYMENT}{PAYMENT}</E>\
             {PAYMENT}<E><Head><AppHdr>{member}<BizSvc>PROD</BizSvc></AppHdr></Head><Body>{PAYMENT}</Body></E></Bulk>"
        );
        let (messages, _) = read_contents(text.into(), None).unwrap();
        let headers = messages.iter().map(|it| it.header());
        let said = headers.map(|it| [&*it.sender, &it.copy, &it.service, &it.test_code].join("|"));
        assert_eq!(said.collect::<Vec<_>>(), ["AAAACNBJ|COPY||P", "AAAACNBJ|COPY||P", "|||P", "7||PROD|P"]);
    }
}
