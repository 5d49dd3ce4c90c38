//! Decides from a payment's elements which banks it is between, and whether it may be booked at all. Pure.
//!
//! Invariant: what changes who pays whom, how much, when or whether is obeyed, or refused by name. docs/reference/files.md has the table.

use tercet_iso20022::message::{Chain, Header, Particulars};

use crate::import::causes::Cause;

/// Whether a message says that it is a test.
pub(crate) fn is_test(header: &Header) -> bool {
    header.service.eq_ignore_ascii_case("TEST") || header.test_code.eq_ignore_ascii_case("T")
}

/// The first reason why a message's transaction is never booked, although it is well-formed.
pub(crate) fn objection(header: &Header, particulars: &Particulars<'_>, takes_tests: bool) -> Option<Cause> {
    let is = |text: &str, code: &str| text.eq_ignore_ascii_case(code);
    let (method, chain) = (particulars.settlement_method, &particulars.chain);
    let is_advice =
        is(particulars.local_instrument, "ADV") || header.service.split('.').any(|part| is(part, "adv"));
    let settles = ["CLRG", "INDA", "INGA"].iter().any(|code| is(method, code));
    [
        (!header.copy.is_empty(), Cause::Copy),
        (!takes_tests && is_test(header), Cause::Test),
        (is(method, "COVE") || is_advice || particulars.is_reimbursed && !settles, Cause::Announcement),
        (!settles && !method.is_empty(), Cause::OtherMethod),
        (particulars.is_timed, Cause::Timed),
        (chain.instructing.is_none() && chain.previous.iter().any(Option::is_some), Cause::Forwarded),
    ]
    .into_iter()
    .find_map(|(applies, objection)| applies.then_some(objection))
}

/// The paying and the receiving bank: on each side the nearest one that is not the clearing house. Empty: it has no identifier.
pub(crate) fn banks<'a>(chain: &Chain<'a>, is_house: impl Fn(&str) -> bool) -> [&'a str; 2] {
    let nearest = |side: [Option<&'a str>; 6]| {
        let mut named = side.into_iter().flatten();
        named.clone().find(|bank| !is_house(bank)).or(named.next()).unwrap_or_default()
    };
    let ([first, second, third], [one, two, three]) = (chain.previous, chain.intermediaries);
    [
        nearest([chain.instructing, third, second, first, chain.debtor_agent, chain.debtor]),
        nearest([chain.instructed, one, two, three, chain.creditor_agent, chain.creditor]),
    ]
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::read::read_xml;

    use super::*;

    /// The banks of a pacs.009 with these agents, or its objection.
    fn judged(header: &str, group: &str, agents: &str, more: &str) -> String {
        let agents =
            agents.split_whitespace().filter_map(|pair| pair.split_once('=')).map(|(element, bank)| {
                format!("<{element}><FinInstnId><BICFI>{bank}</BICFI><Nm>N</Nm></FinInstnId></{element}>")
            });
        let text = format!(
            "<E><AppHdr>{header}</AppHdr><FICdtTrf><GrpHdr><MsgId>M</MsgId>{group}</GrpHdr>\
             <CdtTrfTxInf>{more}{}</CdtTrfTxInf></FICdtTrf></E>",
            agents.collect::<String>()
        );
        let message = read_xml(text.into()).unwrap().remove(0);
        let (_, particulars) = message.instruction(0).unwrap();
        match objection(message.header(), &particulars, false) {
            Some(objection) => format!("{objection:?}"),
            None => banks(&particulars.chain, |bank| bank == "H").join(">"),
        }
    }

    #[test]
    fn the_banks_next_to_the_house_pay_and_are_paid() {
        for (agents, expected) in [
            ("Dbtr=A Cdtr=B", "A>B"),
            ("Dbtr=X DbtrAgt=A CdtrAgt=B Cdtr=Y", "A>B"),
            ("InstgAgt=A InstdAgt=B PrvsInstgAgt1=X IntrmyAgt1=Y DbtrAgt=X CdtrAgt=Y", "A>B"),
            ("InstgAgt=A InstdAgt=H CdtrAgt=B", "A>B"),
            ("DbtrAgt=A IntrmyAgt1=B IntrmyAgt2=X CdtrAgt=Y", "A>B"),
            ("DbtrAgt=A InstdAgt=H IntrmyAgt1=H IntrmyAgt2=B CdtrAgt=Y", "A>B"),
            ("InstgAgt=H PrvsInstgAgt1=X PrvsInstgAgt2=A DbtrAgt=Y CdtrAgt=B", "A>B"),
            ("Dbtr=A InstdAgt=H Cdtr=H", "A>H"),
            ("Dbtr=A IntrmyAgt1= CdtrAgt=B", "A>"),
            ("PrvsInstgAgt1=X DbtrAgt=A CdtrAgt=B", "Forwarded"),
        ] {
            assert_eq!(judged("", "", agents, ""), expected, "{agents}");
        }
    }

    #[test]
    fn only_an_instruction_to_settle_here_is_booked() {
        let method = |code: &str| format!("<SttlmInf><SttlmMtd>{code}</SttlmMtd></SttlmInf>");
        let time = |name: &str| format!("<SttlmTmReq><{name}>12:00:00Z</{name}></SttlmTmReq>");
        let reimbursed =
            "<SttlmInf><ThrdRmbrsmntAgt><FinInstnId><Nm>N</Nm></FinInstnId></ThrdRmbrsmntAgt></SttlmInf>";
        let underlying =
            format!("<UndrlygCstmrCdtTrf>{}{}</UndrlygCstmrCdtTrf>", method("COVE"), time("FrTm"));
        for (header, group, more, expected) in [
            ("<PssblDplct>true</PssblDplct>", &*method("CLRG"), "", "A>B"),
            ("<BizSvc>swift.cbprplus.cov.02</BizSvc>", &method("INDA"), &*underlying, "A>B"),
            ("", &method("INGA"), "<SttlmTmReq/>", "A>B"),
            ("", &method("COVE"), "", "Announcement"),
            ("", reimbursed, "", "Announcement"),
            ("<BizSvc>swift.cbprplus.adv.02</BizSvc>", "", "", "Announcement"),
            ("", "", "<PmtTpInf><LclInstrm><Prtry>ADV</Prtry></LclInstrm></PmtTpInf>", "Announcement"),
            ("", &method("TDSO"), "", "OtherMethod"),
            ("", "", &time("TillTm"), "A>B"),
            ("", "", &time("FrTm"), "Timed"),
            ("", "", &time("RjctTm"), "Timed"),
            ("", "<XpryDtTm>2026-01-05T12:00:00Z</XpryDtTm>", "", "Timed"),
            ("<CpyDplct>DUPL</CpyDplct>", "", "", "Copy"),
            ("<BizSvc>TEST</BizSvc>", "", "", "Test"),
        ] {
            assert_eq!(judged(header, group, "Dbtr=A Cdtr=B", more), expected, "{header}{group}{more}");
        }
    }
}
