//! One declared account: its role, status and limits.

use tercet_proto::canonical::AccountLimit;
use tercet_proto::limits::NO_CEILING;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::posting::Side;

/// A declared account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    pub(super) normal_side: Side,
    /// Unspecified: it was opened by a posting, before its journal was converted.
    pub(super) role: Role,
    pub(super) status: Status,
    /// The last status that a clearing operator has given a CUSTOMER account. Writers cannot lift it.
    pub(super) operators_status: Status,
    pub(super) participant: u32,
    /// By currency.
    pub(super) limits: Vec<AccountLimit>,
    /// Sequence number of the entry that has declared it.
    pub declared_seq: u64,
    /// Sequence number of the entry that has changed it last.
    pub changed_seq: u64,
}

impl Account {
    /// An account that has balances when the amendment `seq` converts its journal, and was never declared.
    pub(crate) const fn without_role(seq: u64) -> Self {
        Self {
            normal_side: Side::Credit,
            role: Role::Unspecified,
            status: Status::Open,
            operators_status: Status::Unspecified,
            participant: 0,
            limits: Vec::new(),
            declared_seq: seq,
            changed_seq: seq,
        }
    }

    pub(crate) fn limit(&self, currency: [u8; 3]) -> AccountLimit {
        self.limits.iter().find(|limit| limit.currency == currency).copied().unwrap_or_default()
    }

    /// Replaces both its limits in a currency.
    pub(crate) fn set_limit(&mut self, limit: AccountLimit) {
        self.limits.retain(|known| known.currency != limit.currency);
        if limit.floor.is_some() || limit.ceiling.is_some() {
            self.limits.push(limit);
        }
        self.limits.sort_unstable_by_key(|limit| limit.currency);
    }

    /// Its limits in a currency after a change that keeps what it does not name.
    pub(super) fn merged(&self, change: AccountLimit) -> AccountLimit {
        let known = self.limit(change.currency);
        let ceiling = change.ceiling.or(known.ceiling).filter(|ceiling| *ceiling != NO_CEILING);
        AccountLimit { floor: change.floor.or(known.floor), ceiling, ..change }
    }

    /// Whether it can be used, and nobody has set its floor in a currency.
    pub(crate) fn lacks_floor(&self, currency: [u8; 3]) -> bool {
        !self.is_closed() && self.limit(currency).floor.is_none()
    }

    pub(crate) const fn operators_status(&self) -> Status {
        self.operators_status
    }

    pub(crate) const fn role(&self) -> Role {
        self.role
    }

    /// Whether it is closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.status == Status::Closed
    }
}
