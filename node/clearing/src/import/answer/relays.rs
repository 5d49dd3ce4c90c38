//! Notes the banks that are addressed with payments for others. A message does not say whether such a one is the clearing house, which is
//! passed through, or a participant that is paid for its indirect ones. Pure.

use std::collections::{BTreeMap, BTreeSet};

use tercet_proto::limits::MAX_PARTICIPANTS;

use crate::import::read::input::Instruction;
use crate::participants::bank_name;

/// More names than these are refused in any case.
const MAX_NAMES: usize = 2 * MAX_PARTICIPANTS;

/// What the payments of an import say of their banks.
#[derive(Debug, Default)]
pub(crate) struct Relays {
    /// By addressed bank: two of the banks for which it gets whole bulks.
    behind: BTreeMap<String, BTreeSet<String>>,
    /// The banks that pay, or are paid for themselves.
    principals: BTreeSet<String>,
}

impl Relays {
    pub(crate) fn add(&mut self, payment: &Instruction<'_>) {
        let (particulars, chain) = (&payment.particulars, payment.particulars.chain);
        let credited = bank_name(payment.credited_agent);
        let next = chain.intermediaries[0].or(chain.creditor_agent).or(chain.creditor).map(bank_name);
        let next = next.filter(|next| *next != credited && chain.instructed == Some(payment.credited_agent));
        let principals = [Some(bank_name(payment.debited_agent)), next.is_none().then(|| credited.clone())];
        for bank in principals.into_iter().flatten() {
            if !self.principals.contains(&*bank) && self.principals.len() < MAX_NAMES {
                self.principals.insert(bank.into_owned());
            }
        }
        if let Some(next) = next
            && particulars.settlement_method == "CLRG"
            && self.behind.len() < MAX_NAMES
        {
            let behind = self.behind.entry(credited.into_owned()).or_default();
            if particulars.is_addressed_by_group && behind.len() < 2 {
                behind.insert(next.into_owned());
            }
        }
    }

    /// Whether a bank is only ever paid for others.
    fn relays(&self, bank: &str) -> bool {
        self.behind.contains_key(bank) && !self.principals.contains(bank)
    }

    /// Whether it also gets whole bulks for several of them.
    pub(crate) fn looks_like_house(&self, bank: &str) -> bool {
        self.relays(bank) && self.behind[bank].len() > 1
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::MessageType;

    use super::*;
    use crate::import::read::input::{example, example_instruction};

    #[test]
    fn a_name_that_only_gets_bulks_for_several_others_looks_like_the_house() {
        // A payment is its paying bank, its InstdAgt and its CdtrAgt.
        for (payments, method, is_bulk, expected) in [
            ("AHB AHC", "CLRG", true, [true, true]),
            ("AHB CHB", "CLRG", true, [true, false]),
            ("AHB AHC", "CLRG", false, [true, false]),
            ("AHB AHC", "INDA", true, [false, false]),
            ("AHB AHC AHH", "CLRG", true, [false, false]),
            ("AHB AHC HBB", "CLRG", true, [false, false]),
        ] {
            let mut relays = Relays::default();
            for banks in payments.split(' ') {
                let mut it = example_instruction(MessageType::Pacs008, "M", example());
                let Instruction { transaction, particulars, .. } = &mut it;
                (transaction.debited_agent, transaction.credited_agent) = (&banks[..1], &banks[1..2]);
                particulars.chain.instructed = Some(&banks[1..2]);
                particulars.chain.creditor_agent = Some(&banks[2..]);
                (particulars.settlement_method, particulars.is_addressed_by_group) = (method, is_bulk);
                relays.add(&it);
            }
            assert_eq!([relays.relays("H"), relays.looks_like_house("H")], expected, "{payments} {method}");
        }
    }
}
