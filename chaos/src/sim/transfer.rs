//! What a bank means, and how it writes that in a message or a row. Pure.

use tercet_proto::v1;

use crate::sim::bank_files::{agent, amount, element};
use crate::sim::house::typed;

pub(super) type Bank = &'static str;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Purpose {
    #[default]
    Payment,
    /// It shares its UETR with a payment.
    Cover,
    /// Of the payment with this seq.
    Return(u64),
    Reversal(u64),
    /// Its bank does not want it paid: it is cancelled or forged.
    Unwanted,
}

/// How far the references of a transfer tell it from the others of its bank.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Uniqueness {
    #[default]
    Unique,
    /// Only its UETR is new.
    ByUetr,
    Shared,
}

/// Money that is to move once, however often and in whatever words it is instructed.
#[derive(Debug, Clone, Default)]
pub(super) struct Transfer {
    /// Its identity. No file or entry has it.
    pub(super) number: usize,
    pub(super) purpose: Purpose,
    pub(super) from: Bank,
    pub(super) to: Bank,
    pub(super) amount: i64,
    /// A return has its own id as `instruction_id`, and otherwise what it says of its payment.
    pub(super) ids: v1::References,
    pub(super) uniqueness: Uniqueness,
    /// Whether a program says by its key that this is a cover.
    pub(super) is_labelled: bool,
    /// Whether it is one of several legs that pass a UETR on.
    pub(super) is_chained: bool,
    /// The account of the customer who is paid. A return has none.
    pub(super) customer: String,
    /// What a return says of its payment beside the references: the date, and the id and definition of a message.
    pub(super) original_date: String,
    pub(super) original_message: Option<[String; 2]>,
}

pub(super) const ROW_HEADER: &str = "id,from,to,amount,currency,end_to_end_id,uetr,payee_account,status";

pub(super) fn uetr_of(number: usize) -> String {
    format!("7e2ce700-0000-4000-8000-{number:012}")
}

/// Every reference that a payment can have.
pub(super) fn unique_ids(number: usize) -> v1::References {
    v1::References {
        instruction_id: format!("I{number}"),
        end_to_end_id: format!("E{number}"),
        transaction_id: format!("T{number}"),
        uetr: uetr_of(number),
        ..Default::default()
    }
}

impl Transfer {
    pub(super) const fn original_seq(&self) -> Option<u64> {
        match self.purpose {
            Purpose::Return(seq) | Purpose::Reversal(seq) => Some(seq),
            _ => None,
        }
    }

    pub(super) const fn definition(&self) -> &'static str {
        match self.purpose {
            Purpose::Cover => "pacs.009.001.08",
            Purpose::Return(_) => "pacs.004.001.09",
            _ => "pacs.008.001.08",
        }
    }

    /// The cells under [`ROW_HEADER`].
    pub(super) fn row(&self, status: &str) -> String {
        let Self { from, to, ids, customer, .. } = self;
        let (amount, id) = (typed(self.amount), &ids.transaction_id);
        format!("{id},{from},{to},{amount},CNY,{},{},{customer},{status}", ids.end_to_end_id, ids.uetr)
    }

    pub(super) fn transaction(&self) -> String {
        let Self { from, to, ids, .. } = self;
        if self.original_seq().is_some() {
            let message = self.original_message.iter().map(|[id, definition]| {
                element("OrgnlGrpInf", &(element("OrgnlMsgId", id) + &element("OrgnlMsgNmId", definition)))
            });
            let parts = [
                element("RtrId", &ids.instruction_id),
                message.collect(),
                element("OrgnlEndToEndId", &ids.end_to_end_id),
                element("OrgnlTxId", &ids.transaction_id),
                element("OrgnlUETR", &ids.uetr),
                element("OrgnlClrSysRef", &ids.clearing_system_reference),
                element("OrgnlIntrBkSttlmDt", &self.original_date),
                amount("RtrdIntrBkSttlmAmt", self.amount),
                agent("InstgAgt", from),
                agent("InstdAgt", to),
            ];
            return element("TxInf", &parts.concat());
        }
        let end_to_end_id = if ids.end_to_end_id.is_empty() { "NOTPROVIDED" } else { &ids.end_to_end_id };
        let references = [
            element("InstrId", &ids.instruction_id),
            element("EndToEndId", end_to_end_id),
            element("TxId", &ids.transaction_id),
            element("UETR", &ids.uetr),
        ];
        let customers = format!(
            "<Dbtr><Nm>Mill</Nm></Dbtr>{}{}<Cdtr><Nm>Freight</Nm></Cdtr><CdtrAcct><Id><Othr><Id>{}</Id></Othr></Id></CdtrAcct>",
            agent("DbtrAgt", from),
            agent("CdtrAgt", to),
            self.customer
        );
        let parties = match self.purpose {
            Purpose::Cover => {
                agent("Dbtr", from) + &agent("Cdtr", to) + &element("UndrlygCstmrCdtTrf", &customers)
            }
            _ => element("ChrgBr", "SLEV") + &customers,
        };
        let parts = [element("PmtId", &references.concat()), amount("IntrBkSttlmAmt", self.amount), parties];
        element("CdtTrfTxInf", &parts.concat())
    }
}
