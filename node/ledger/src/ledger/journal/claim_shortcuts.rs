//! Remembers where a walk through a claim's generations can begin. Each hold that ends unpaid leaves a generation, so a program that keeps
//! trying one payment would otherwise make each attempt slower, on every replica.
//!
//! Invariants: no outcome depends on it; its memory is bounded.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use super::keys::Marker;

/// Fewer generations are quick to walk.
const GENERATIONS_MIN: u16 = 8;
/// Maximum number of claims. The next one empties the map.
const CLAIMS_MAX: usize = 1_024;

#[derive(Default)]
pub(crate) struct ClaimShortcuts(Mutex<HashMap<Marker, u16>>);

impl ClaimShortcuts {
    pub(crate) fn first_generation(&self, claim: &Marker) -> u16 {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(claim).copied().unwrap_or(0)
    }

    /// Notes that the generations before this one need not be looked at again.
    pub(crate) fn note(&self, claim: Marker, generation: u16) {
        if generation >= GENERATIONS_MIN {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if all.len() == CLAIMS_MAX && !all.contains_key(&claim) {
                all.clear();
            }
            all.insert(claim, generation);
        }
    }
}
