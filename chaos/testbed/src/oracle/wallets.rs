//! The wallets' rule: what an entry with a wallet pays to banks, banks pay.

use std::collections::BTreeMap;

use tercet_proto::v1::Entry;
use tercet_proto::v1::account_rule::Role;

use super::{Oracle, net};

impl Oracle {
    /// Whether an entry posts to a CUSTOMER account, and its POSITION postings do not net to zero in each currency. That refuses its whole
    /// request, so no journal has such an entry.
    pub(super) fn is_unfunded(&self, entry: &Entry) -> bool {
        let with_role =
            |role| entry.postings.iter().filter(move |posting| self.role(&posting.account) == role);
        let mut nets = BTreeMap::<&str, i128>::new();
        with_role(Role::Position)
            .for_each(|posting| *nets.entry(&posting.currency).or_default() += net(posting));
        with_role(Role::Customer).next().is_some() && nets.values().any(|net| *net != 0)
    }
}
