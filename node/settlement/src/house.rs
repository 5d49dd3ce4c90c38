//! The name of a journal's clearing house, which all its messages carry.
//!
//! Invariant: once an account has named it, no later account changes the name.

use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;

/// The name while no SETTLEMENT account has a participant.
pub const DEFAULT_HOUSE: &str = "TERCET";

/// The participants of the SETTLEMENT accounts, oldest first. Such an account need not have one.
pub fn settlement_participants(accounts: &[v1::Account]) -> Vec<&str> {
    let rules = accounts.iter().filter_map(|account| Some((account.declared_seq, account.rule.as_ref()?)));
    let mut rules: Vec<_> = rules.filter(|(_, rule)| rule.role() == Role::Settlement).collect();
    rules.sort_by_key(|(seq, _)| *seq);
    rules.into_iter().map(|(_, rule)| rule.participant.as_str()).collect()
}

/// The first of those participants.
pub fn house_name(accounts: &[v1::Account]) -> &str {
    settlement_participants(accounts).into_iter().find(|name| !name.is_empty()).unwrap_or(DEFAULT_HOUSE)
}
