//! A payment as the journal has it, and whether what a return says of it is true. Pure.
//!
//! Invariant: a detail disagrees only if both sides state it, and differently.

use bytes::Bytes;
use tercet_iso20022::message::{Message, MessageType, Transaction, minor_units};
use tercet_iso20022::read::read_xml;
use tercet_iso20022::write::forward::{MADE_TX_ID, may_have_carried};
use tercet_ledger::identity::Origin;
use tercet_ledger::payment::{Party, Purpose, agrees, is_given, strongest_reference};
use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use crate::import::causes::Cause;
use crate::import::draft::keys::{Key, is_imported};
use crate::import::draft::payload::{Kept, asked_date, transaction_xml};
use crate::import::paid::Paid;
use crate::import::read::input::{Instruction, Rules};
use crate::participants::{Banks, bank_name};

/// The seqs by which a return names its payment. Answers and deliveries give the seq as `ClrSysRef`, and a delivery makes a missing TxId of it.
pub(crate) fn stated_seqs(back: &Transaction<'_>) -> impl Iterator<Item = u64> + use<> {
    let seq = |text: &str| text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()));
    [seq(back.clearing_system_reference), back.tx_id.strip_prefix(MADE_TX_ID).and_then(seq)]
        .into_iter()
        .flatten()
}

impl Paid {
    /// None: it is no booked payment.
    pub(crate) fn of(stored: v1::StoredEntry) -> Option<Self> {
        let is_payment = |entry: &v1::Entry| matches!(entry.kind(), Kind::Payment | Kind::Post);
        let entry = stored.entry.filter(|entry| is_payment(entry) && stored.refused.is_none())?;
        let posting = |side| entry.postings.iter().find(|it| it.side() == side && entry.postings.len() == 2);
        let (debit, credit) = (posting(Side::Debit)?, posting(Side::Credit)?);
        Some(Self {
            seq: stored.seq,
            debited: debit.account.clone(),
            credited: credit.account.clone(),
            minor_units: credit.amount,
            currency: credit.currency.clone(),
            dates: [asked_date(&entry), BusinessDate::parse(&stored.accounting_date)],
            content_hash: Bytes::copy_from_slice(&stored.content_hash),
            xml: Bytes::copy_from_slice(if is_imported(&entry) { transaction_xml(&entry) } else { &[] }),
            references: entry.references.unwrap_or_default(),
            key: entry.key,
            ..Self::default()
        })
    }

    /// What a booked payment pays from one bank to another. One with further legs gives each payee with each bank that may have paid it.
    pub(crate) fn legs(stored: v1::StoredEntry, banks: &Banks) -> Vec<Self> {
        let Some(entry) = stored.entry.as_ref().filter(|entry| entry.postings.len() > 2) else {
            return Vec::from_iter(Self::of(stored));
        };
        let (parties, mut legs) = (banks.parties(entry), Vec::new());
        let is_bank = |party: &&Party<'_>| party.purpose != Purpose::Other;
        for payee in parties.payees.iter().filter(is_bank) {
            let (payers, is_certain) = parties.payers_of(payee);
            let posting = |party: &Party<'_>, side: Side| v1::Posting {
                account: party.account.to_owned(),
                side: side.into(),
                amount: payee.amount.try_into().unwrap_or(i64::MAX),
                currency: String::from_utf8_lossy(&payee.currency).into_owned(),
            };
            for payer in payers.iter().filter(is_bank) {
                let postings = vec![posting(payer, Side::Debit), posting(payee, Side::Credit)];
                let leg = v1::StoredEntry {
                    entry: Some(v1::Entry { postings, ..entry.clone() }),
                    ..stored.clone()
                };
                legs.extend(Self::of(leg).map(|paid| Self { is_payer_unknown: !is_certain, ..paid }));
            }
        }
        legs
    }

    /// Whether both are POSTs of one held payment, or the same payment.
    pub(crate) fn is_part_of_same(&self, other: &Self) -> bool {
        self.whole() == other.whole()
    }

    /// What the parts of one payment have in common. One hold may also fund several payments, each with its own references.
    pub(crate) fn whole(&self) -> [&str; 5] {
        [
            self.held.as_ref().map_or(&self.key, |held| &held.key),
            strongest_reference(&self.references),
            &self.debited,
            &self.credited,
            &self.currency,
        ]
    }

    fn has_date(&self, date: BusinessDate) -> bool {
        self.dates.contains(&Some(date)) || self.held.iter().any(|held| held.date == Some(date))
    }

    fn has_amount(&self, amount: i64) -> bool {
        amount == self.minor_units
            || self.held.iter().any(|held| [held.reserved, held.posted].contains(&amount.into()))
    }

    /// A seq and a UETR are unique. Other references are used again, so the dates and all of them have to agree.
    pub(crate) fn is_named_by(&self, back: &Transaction<'_>) -> bool {
        let references = &self.references;
        stated_seqs(back).any(|seq| seq == self.seq)
            || agrees(&references.uetr, back.uetr).unwrap_or_else(|| {
                let ids = [
                    agrees(&references.transaction_id, back.tx_id),
                    agrees(&references.end_to_end_id, back.end_to_end_id),
                ];
                let is_of_date = back.original.date.is_none_or(|date| self.has_date(date));
                ids.contains(&Some(true))
                    && !ids.contains(&Some(false))
                    && is_of_date
                    && self.dates[0] <= back.date
            })
    }

    /// Its message type, if an earlier release has made its key from a file that named its paying bank so.
    fn kind_by_key(&self, bank: &str) -> Option<MessageType> {
        let (key, ids, date) = (Key::parse(&self.key)?, &self.references, self.dates[0]?);
        [MessageType::Pacs008, MessageType::Pacs009].into_iter().find(|kind| match ids.uetr.as_str() {
            "" => key == Key::by_tx_id(*kind, bank, date, &ids.transaction_id),
            uetr => key == Key::by_uetr(*kind, bank, uetr),
        })
    }

    /// Its message type, which no field has: by its key, or else by its `Dbtr` and `Cdtr`, which are banks only in a pacs.009.
    pub(crate) fn message_type(&self, banks: &Banks) -> Option<MessageType> {
        let by_key = || banks.names(&self.debited).find_map(|bank| self.kind_by_key(bank));
        let stated = Origin::of(&self.key).and_then(|origin| origin.form.message());
        let stated =
            stated.map(|number| if number == 9 { MessageType::Pacs009 } else { MessageType::Pacs008 });
        stated.or_else(by_key).or_else(|| match Kept::of(&self.xml) {
            Kept::Nothing | Kept::Columns(_) => Key::parse(&self.key).map(|_| MessageType::Pacs008),
            Kept::Withheld { kind, .. } => kind,
            Kept::Element(_) => {
                let message = self.message()?;
                let (payment, particulars) = message.instruction(0)?;
                let parties = [particulars.chain.debtor, particulars.chain.creditor];
                let has_bank = parties.into_iter().flatten().any(|id| !id.is_empty());
                let by_form = if has_bank { MessageType::Pacs009 } else { MessageType::Pacs008 };
                Some(self.kind_by_key(payment.debited_agent).unwrap_or(by_form))
            }
        })
    }

    /// Its element, read as that of a pacs.009.
    fn message(&self) -> Option<Message> {
        read_xml([b"<FICdtTrf>", &*self.xml, b"</FICdtTrf>"].concat()).ok()?.pop()
    }

    /// The first detail of a return that is not true of this payment.
    pub(crate) fn disagreement(&self, back: &Instruction<'_>) -> Option<Cause> {
        let Rules { banks, currencies, .. } = &back.part.rules;
        let (ids, named, particulars) = (&self.references, back.original, &back.particulars);
        let differs = |ours: &str, theirs: &str| agrees(ours, theirs) == Some(false);
        // A row has no type, and the name of an MT or of a national format cannot be compared.
        let named_type = named
            .message_type
            .get(..8)
            .filter(|name| name.starts_with("pacs.") && !ids.message_id.is_empty());
        let is_other_type = |name| self.message_type(banks).is_some_and(|kind| kind.name() != name);
        // A number is the payment's seq, unless its sender has given it that very reference.
        let is_own = |stated: &str, own: &str| agrees(stated, own) == Some(true);
        let mut seqs = stated_seqs(&Transaction {
            clearing_system_reference: Some(back.clearing_system_reference)
                .filter(|it| !is_own(it, &ids.clearing_system_reference))
                .unwrap_or(""),
            tx_id: Some(back.tx_id).filter(|it| !is_own(it, &ids.transaction_id)).unwrap_or(""),
            ..Transaction::default()
        });
        let is_seq = back.clearing_system_reference.parse() == Ok(self.seq);
        let has_other_reference = differs(&ids.instruction_id, back.instruction_id)
            || differs(&ids.end_to_end_id, back.end_to_end_id)
            || differs(&ids.transaction_id, back.tx_id)
            || differs(&ids.uetr, back.uetr)
            // Only a seq is a stronger name.
            || is_given(back.uetr) && !is_given(&ids.uetr) && stated_seqs(back).all(|seq| seq != self.seq)
            || differs(&ids.clearing_system_reference, back.clearing_system_reference) && !is_seq
            || seqs.any(|seq| seq != self.seq);
        let is_amount = |(amount, code): &(&str, &str)| {
            let currency = currencies.iter().find(|it| it.code == self.currency.as_bytes());
            !differs(&self.currency, code)
                && currency.is_some_and(|it| {
                    minor_units(amount, it.digits).is_ok_and(|named| self.has_amount(named))
                })
        };
        let is_date =
            |text: &&str| text.get(..10).and_then(BusinessDate::parse).is_some_and(|it| self.has_date(it));
        let has_other_message =
            differs(&ids.message_id, named.message_id) && !may_have_carried(named.message_id, self.seq);
        [
            (has_other_message, Cause::WrongMessageId),
            (named_type.is_some_and(is_other_type), Cause::WrongMessageType),
            (has_other_reference, Cause::WrongReference),
            (!particulars.original_amounts.iter().flatten().all(is_amount), Cause::WrongAmount),
            (!particulars.original_dates.iter().flatten().all(is_date), Cause::WrongDate),
            (self.has_other_agents([named.debtor_agent, named.creditor_agent], banks), Cause::WrongAgent),
        ]
        .into_iter()
        .find_map(|(disagrees, detail)| disagrees.then_some(detail))
    }

    /// An agent is the bank of the account, or the one behind it that the payment has named. A withheld payment may have named any.
    fn has_other_agents(&self, named: [&str; 2], banks: &Banks) -> bool {
        if matches!(Kept::of(&self.xml), Kept::Withheld { kind: Some(_), .. }) {
            return false;
        }
        [&self.debited, &self.credited].into_iter().zip(named).enumerate().any(|(side, (account, bank))| {
            if !is_given(bank) || banks.may_have_used(bank, account) {
                return false;
            }
            let message = self.message();
            let chain = message.as_ref().and_then(|message| message.instruction(0)).map(|(_, it)| it.chain);
            let stated =
                chain.and_then(|it| [it.debtor_agent.or(it.debtor), it.creditor_agent.or(it.creditor)][side]);
            match stated.filter(|stated| is_given(stated)) {
                Some(stated) => banks.participant(stated) != banks.participant(&bank_name(bank)),
                None => banks.account(bank).is_some(),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::Original;

    use super::*;
    use crate::import::draft::entries::example_draft;
    use crate::import::read::input::{example, example_instruction};
    use crate::participants::example_banks;

    fn paid() -> Paid {
        let [uetr, transaction_id, end_to_end_id, instruction_id, message_id] =
            ["u", "T1", "E1", "I1", "M1"].map(String::from);
        Paid {
            key: Key::by_uetr(MessageType::Pacs008, "1001", "u").old_stem(),
            debited: "a-1".into(),
            credited: "BBBBCNSH".into(),
            minor_units: 10_000,
            currency: "CNY".into(),
            references: v1::References {
                uetr,
                transaction_id,
                end_to_end_id,
                instruction_id,
                message_id,
                clearing_system_reference: "C1".into(),
            },
            dates: ["2026-01-04", "2026-01-05"].map(BusinessDate::parse),
            xml: "<CdtTrfTxInf><CdtrAgt><FinInstnId><BIC>YYYYUS33</BIC></FinInstnId></CdtrAgt></CdtTrfTxInf>"
                .into(),
            ..Paid::default()
        }
    }

    #[test]
    fn a_uetr_names_a_payment_alone_and_other_references_only_together() {
        for (uetr, tx_id, end_to_end_id, original, date, is_named) in [
            ("u", "T2", "E2", "2025-01-01", "2026-01-05", true),
            ("v", "T1", "E1", "", "2026-01-05", false),
            ("", "T1", "NOTPROVIDED", "", "2026-01-05", true),
            ("", "", "E1", "2026-01-04", "2026-01-05", true),
            ("", "T1", "E1", "2026-01-05", "2026-01-05", true),
            ("", "T1", "E2", "", "2026-01-05", false),
            ("", "T1", "E1", "2026-01-03", "2026-01-05", false),
            ("", "T1", "E1", "", "2026-01-03", false),
            ("", "", "NOTPROVIDED", "", "2026-01-05", false),
        ] {
            let original = Original { date: BusinessDate::parse(original), ..Original::default() };
            let back = Transaction {
                uetr,
                tx_id,
                end_to_end_id,
                original,
                date: BusinessDate::parse(date),
                ..example()
            };
            assert_eq!(paid().is_named_by(&back), is_named, "{back:?}");
        }
    }

    #[test]
    fn every_detail_that_a_return_gives_must_agree() {
        for (path, text, expected) in [
            ("OrgnlGrpInf/OrgnlMsgId", "M1", None),
            ("OrgnlGrpInf/OrgnlMsgId", "NOTPROVIDED", None),
            ("OrgnlGrpInf/OrgnlMsgId", "D0-5-abcdef", None),
            ("OrgnlGrpInf/OrgnlMsgId", "D1-5-abcdef", Some(Cause::WrongMessageId)),
            ("OrgnlGrpInf/OrgnlMsgId", "M9", Some(Cause::WrongMessageId)),
            ("OrgnlGrpInf/OrgnlMsgNmId", "pacs.008.001.02", None),
            ("OrgnlGrpInf/OrgnlMsgNmId", "hvps.111.001.01", None),
            ("OrgnlGrpInf/OrgnlMsgNmId", "MT103", None),
            ("OrgnlGrpInf/OrgnlMsgNmId", "pacs.009.001.08", Some(Cause::WrongMessageType)),
            ("OrgnlInstrId", "I2", Some(Cause::WrongReference)),
            ("OrgnlEndToEndId", "E2", Some(Cause::WrongReference)),
            ("OrgnlTxId", "T2", Some(Cause::WrongReference)),
            ("OrgnlClrSysRef", "C1", None),
            ("OrgnlClrSysRef", "0", None),
            ("OrgnlClrSysRef", "8", Some(Cause::WrongReference)),
            ("OrgnlUETR", "7e2ce700-0000-4000-8000-000000000001", Some(Cause::WrongReference)),
            ("OrgnlClrSysRef", "C2", Some(Cause::WrongReference)),
            ("OrgnlIntrBkSttlmAmt Ccy='CNY'", "100.000", None),
            ("OrgnlIntrBkSttlmAmt Ccy='USD'", "100", Some(Cause::WrongAmount)),
            ("OrgnlTxRef/IntrBkSttlmAmt Ccy='CNY'", "30", Some(Cause::WrongAmount)),
            ("OrgnlIntrBkSttlmDt", "2026-01-04", None),
            ("OrgnlIntrBkSttlmDt", "yesterday", Some(Cause::WrongDate)),
            ("OrgnlTxRef/IntrBkSttlmDt", "2026-01-03", Some(Cause::WrongDate)),
            ("OrgnlTxRef/DbtrAgt/FinInstnId/BIC", "AAAACNBJ002", None),
            ("OrgnlTxRef/DbtrAgt/FinInstnId/BIC", "CCCCCNGZ", Some(Cause::WrongAgent)),
            ("OrgnlTxRef/CdtrAgt/FinInstnId/BIC", "YYYYUS33", None),
            ("OrgnlTxRef/CdtrAgt/FinInstnId/BIC", "ZZZZUS33", Some(Cause::WrongAgent)),
        ] {
            let wrap = |inner, tag: &str| format!("<{tag}>{inner}</{}>", tag.split(' ').next().unwrap());
            let xml = format!("PmtRtr/TxInf/{path}").rsplit('/').fold(text.to_owned(), wrap);
            let message = read_xml(xml.into()).unwrap().remove(0);
            let (back, particulars) = message.instruction(0).unwrap();
            let back = Instruction { particulars, ..example_instruction(MessageType::Pacs004, "M", back) };
            let found = paid().disagreement(&back);
            assert_eq!(found, expected, "{path} {text}");
        }
    }

    #[test]
    fn a_payment_is_told_from_its_cover_by_its_key_or_else_its_parties() {
        use MessageType::{Pacs008, Pacs009};
        let of_bank = "<CdtTrfTxInf><Dbtr><FinInstnId><BIC>YYYYUS33</BIC></FinInstnId></Dbtr></CdtTrfTxInf>";
        for (kind, payer, xml) in [
            (Pacs009, "1001", ""),
            (Pacs009, "AAAACNBJ002", of_bank),
            (Pacs009, "AAAACNBJ002", "<!-- pacs.009 withheld -->"),
            (Pacs008, "AAAACNBJ002", "<CdtTrfTxInf><Dbtr><Nm>Li</Nm></Dbtr></CdtTrfTxInf>"),
            (Pacs008, "AAAACNBJ002", ""),
        ] {
            let by_tx_id = Key::by_tx_id(kind, payer, paid().dates[0].unwrap(), "T1");
            for (uetr, key) in [("u", Key::by_uetr(kind, payer, "u")), ("", by_tx_id)] {
                let mut paid = Paid { key: format!("{}:2", key.old_stem()), xml: xml.into(), ..paid() };
                paid.references.uetr = uetr.into();
                assert_eq!(paid.message_type(&example_banks()), Some(kind), "{paid:?}");
            }
        }
    }

    #[test]
    fn a_payment_with_a_fee_pays_its_bank_what_that_is_credited() {
        let mut entry = example_draft(MessageType::Pacs008, "M", example()).entry;
        entry.postings[0].amount += 5;
        entry.postings.push(v1::Posting { account: "fees".into(), amount: 5, ..entry.postings[1].clone() });
        let legs = Paid::legs(v1::StoredEntry { entry: Some(entry), ..Default::default() }, &example_banks());
        assert!(
            legs.iter()
                .map(|it| (&*it.debited, &*it.credited, it.minor_units))
                .eq([("a-1", "BBBBCNSH", 100)])
        );
    }

    #[test]
    fn a_payment_has_one_debit_and_one_credit() {
        let mut entry = example_draft(MessageType::Pacs008, "M", example()).entry;
        let accounts = |entry| {
            let paid = Paid::of(v1::StoredEntry { entry: Some(entry), ..Default::default() })?;
            Some(format!("{}>{}", paid.debited, paid.credited))
        };
        assert_eq!(accounts(entry.clone()).as_deref(), Some("a-1>BBBBCNSH"));
        entry.postings.extend_from_within(..);
        assert_eq!(accounts(entry), None);
    }
}
