//! The operators' policy for class `geo` in a group. It replaces the topology's policy.
//!
//! A looser policy lets leaders acknowledge `geo` without the remote site. If that site takes over, it has to know what the leaders
//! were allowed to do. So a new policy comes into force only with the first proposal by which the remote site is known to hold it.
//! A site that is gone for good cannot learn anything any more: if the operator gives it up by name, the policy does not wait for
//! it.
//!
//! Invariant: the state depends only on the applied log.
//!
//! ```text
//! index value, tag L: version u8, in force, next; each: present u8, then log index u64, policy
//! policy  adaptive u8, degrade_after_ms u64, budget (regime.rs)
//! ```

use tercet_proto::canonical::{CanonicalError, Reader};

use super::regime::{put_budget, read_budget};
use crate::ledger::storage::store::{self, LedgerError, VALUE_VERSION};
use crate::placement::Policy;

/// A policy that an operator has set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruling {
    /// The log index of the command that set it.
    pub index: u64,
    /// The policy itself.
    pub policy: Policy,
}

/// The policies of a group; see the module's description.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Policies {
    in_force: Option<Ruling>,
    next: Option<Ruling>,
    dirty: bool,
}

/// The time in milliseconds after which a leader may degrade class `geo`. None: it may not.
fn degrades_after(policy: &Policy) -> Option<u64> {
    policy.adaptive.then_some(policy.degrade_after_ms)
}

impl Policies {
    /// The policy in force. None: the topology's.
    #[must_use]
    pub const fn in_force(&self) -> Option<&Ruling> {
        self.in_force.as_ref()
    }

    /// A policy that the remote site is not known to hold yet, so it is not in force.
    #[must_use]
    pub const fn next(&self) -> Option<&Ruling> {
        self.next.as_ref()
    }

    /// The time in milliseconds after which a leader may have degraded class `geo`, under the policy in force or the next one. 0:
    /// neither allows it. `first` is the topology's policy.
    #[must_use]
    pub fn loosest_ms(&self, first: &Policy) -> u64 {
        let in_force = self.in_force.as_ref().map_or(first, |ruling| &ruling.policy);
        let next = self.next.as_ref().and_then(|ruling| degrades_after(&ruling.policy));
        degrades_after(in_force).into_iter().chain(next).min().unwrap_or(0)
    }

    /// Everything up to `geo_watermark` is known to be at the remote site: a waiting policy up to there comes into force.
    pub(crate) fn placed(&mut self, geo_watermark: u64) {
        if let Some(ruling) = self.next.take_if(|ruling| ruling.index <= geo_watermark) {
            self.in_force = Some(ruling);
            self.dirty = true;
        }
    }

    /// Sets a policy. `at_once`: the remote site is given up. False: the policy was set already.
    pub(crate) fn set(&mut self, index: u64, policy: Policy, at_once: bool) -> bool {
        let newest = self.next.as_ref().or(self.in_force.as_ref());
        let is_known = newest.is_some_and(|ruling| ruling.policy == policy);
        if is_known && !(at_once && self.next.is_some()) {
            return false;
        }
        let ruling = Some(Ruling { index, policy });
        if at_once {
            (self.in_force, self.next) = (ruling, None);
        } else {
            self.next = ruling;
        }
        self.dirty = true;
        true
    }

    /// The topology's policy is in force again.
    pub(crate) fn clear(&mut self) {
        *self = Self { dirty: true, ..Self::default() };
    }

    pub(crate) fn take_changed(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.dirty).then(|| self.encode())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VALUE_VERSION];
        for ruling in [&self.in_force, &self.next] {
            out.push(u8::from(ruling.is_some()));
            if let Some(Ruling { index, policy }) = ruling {
                out.extend_from_slice(&index.to_le_bytes());
                put_policy(&mut out, policy);
            }
        }
        out
    }

    pub(crate) fn decode(value: &[u8]) -> Result<Self, LedgerError> {
        store::read_versioned(value, "policies", |reader| {
            let mut read = || match reader.u8("ruling")? {
                0 => Ok(None),
                1 => Ok(Some(Ruling { index: reader.u64("index")?, policy: read_policy(reader)? })),
                _ => Err(CanonicalError::Invalid { what: "ruling" }),
            };
            Ok(Self { in_force: read()?, next: read()?, dirty: false })
        })
    }
}

pub(crate) fn put_policy(out: &mut Vec<u8>, policy: &Policy) {
    out.push(u8::from(policy.adaptive));
    out.extend_from_slice(&policy.degrade_after_ms.to_le_bytes());
    put_budget(out, &policy.budget);
}

pub(crate) fn read_policy(reader: &mut Reader<'_>) -> Result<Policy, CanonicalError> {
    let adaptive = match reader.u8("adaptive")? {
        0 => false,
        1 => true,
        _ => return Err(CanonicalError::Invalid { what: "policy" }),
    };
    Ok(Policy { adaptive, degrade_after_ms: reader.u64("degrade after")?, budget: read_budget(reader)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_in_force_when_the_remote_site_has_it() {
        let required = Policy::default();
        let loose = |ms| Policy { adaptive: true, degrade_after_ms: ms, ..Policy::default() };
        let mut policies = Policies::default();
        assert_eq!(policies.loosest_ms(&required), 0);
        assert!(policies.set(7, loose(900), false));
        assert!(!policies.set(8, loose(900), false), "set again");
        assert_eq!((policies.in_force(), policies.loosest_ms(&required)), (None, 900));
        policies.placed(6);
        assert!(policies.in_force().is_none());
        policies.placed(7);
        assert_eq!(policies.in_force(), Some(&Ruling { index: 7, policy: loose(900) }));

        assert!(policies.set(9, required.clone(), false));
        assert_eq!(policies.loosest_ms(&required), 900, "the former one is in force until then");
        assert_eq!(Policies::decode(&policies.encode()), Ok(Policies { dirty: false, ..policies.clone() }));
        assert!(policies.set(12, required.clone(), true), "the remote site is given up");
        assert_eq!((policies.next(), policies.loosest_ms(&loose(5))), (None, 0));
    }
}
