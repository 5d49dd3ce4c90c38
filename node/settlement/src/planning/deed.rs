//! What a step of a settlement records, and what that means for debts and for money. `FORMAT.md` shows the payloads. Pure.
//!
//! Invariant: a step books one ADJUSTMENT for each of its movements, in their order.

use serde::{Deserialize, Serialize};

use super::plan::Nets;
use super::waterfall::{Part, Shortfall};

/// Others pay for defaulters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cover {
    pub value_date: String,
    /// A hash of the sources and shares that were asked for. By it a repetition is known.
    pub asked: String,
    pub shortfalls: Vec<Shortfall>,
}

/// A defaulter's late money goes to those who covered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repay {
    pub value_date: String,
    pub bank: String,
    pub amount: i64,
    pub reference: String,
    pub parts: Vec<Part>,
    /// What those who are repaid owe themselves in this session. That much of their parts goes on to those who covered for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set_off: Vec<Distribution>,
    /// The mistyped repayment that this one replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<Replaced>,
}

/// How an amount that lowers a bank's debt is shared out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distribution {
    pub bank: String,
    pub parts: Vec<Part>,
}

/// A repayment that is undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replaced {
    pub number: usize,
    /// That of its defaulter, and then its set-offs.
    pub distributions: Vec<Distribution>,
}

/// Transfers that the central bank has not executed get a new value date.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reissue {
    pub value_date: String,
    pub reason: String,
    /// The labels of whole messages, and the UETRs of single transfers.
    pub unexecuted: Vec<String>,
    /// The UETRs in those messages that are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
}

/// What a step has done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Deed {
    Cover(Cover),
    Repay(Repay),
    Reissue(Reissue),
    /// With the reference of the FINAL.
    #[serde(skip)]
    Retracted(String),
    /// With the new reference.
    #[serde(skip)]
    Corrected(String),
}

/// A change of what a bank owes to one source or survivor.
#[derive(Debug, Clone, Copy)]
pub struct Movement<'a> {
    pub bank: &'a str,
    pub part: &'a Part,
    /// Whether the debt grows.
    pub raises: bool,
}

fn movements<'a>(bank: &'a str, parts: &'a [Part], raises: bool) -> impl Iterator<Item = Movement<'a>> {
    parts.iter().map(move |part| Movement { bank, part, raises })
}

/// Adds what a repayment pays to each participant, times `sign`. What is set off is not paid.
fn add_paid(nets: &mut Nets, distributions: &[Distribution], sign: i128) {
    for (at, Distribution { bank, parts }) in distributions.iter().enumerate() {
        for part in parts {
            let amount = sign * i128::from(part.amount);
            part.agent().into_iter().for_each(|agent| *nets.entry(agent.to_owned()).or_default() += amount);
            if at > 0 {
                *nets.entry(bank.clone()).or_default() -= amount;
            }
        }
    }
}

impl Cover {
    /// What it moves at the central bank, by participant.
    pub fn nets(&self) -> Nets {
        let mut nets = Nets::new();
        for part in self.shortfalls.iter().flat_map(|shortfall| &shortfall.parts) {
            part.agent()
                .into_iter()
                .for_each(|agent| *nets.entry(agent.to_owned()).or_default() -= i128::from(part.amount));
        }
        nets
    }
}

impl Repay {
    /// That of its defaulter, and then its set-offs.
    pub fn distributions(&self) -> Vec<Distribution> {
        let own = Distribution { bank: self.bank.clone(), parts: self.parts.clone() };
        [own].into_iter().chain(self.set_off.iter().cloned()).collect()
    }

    /// What it moves at the central bank, by participant. A correction moves the difference.
    pub fn nets(&self) -> Nets {
        let mut nets = Nets::new();
        add_paid(&mut nets, &self.distributions(), 1);
        self.replaces.iter().for_each(|old| add_paid(&mut nets, &old.distributions, -1));
        nets.retain(|_, net| *net != 0);
        nets
    }
}

impl Deed {
    pub fn movements(&self) -> Vec<Movement<'_>> {
        match self {
            Self::Cover(cover) => {
                cover.shortfalls.iter().flat_map(|one| movements(&one.bank, &one.parts, true)).collect()
            }
            Self::Repay(Repay { bank, parts, set_off, replaces, .. }) => {
                let undone = replaces
                    .iter()
                    .flat_map(|old| &old.distributions)
                    .flat_map(|one| movements(&one.bank, &one.parts, true));
                let set_off = set_off.iter().flat_map(|one| movements(&one.bank, &one.parts, false));
                undone.chain(movements(bank, parts, false)).chain(set_off).collect()
            }
            Self::Reissue(_) | Self::Retracted(_) | Self::Corrected(_) => Vec::new(),
        }
    }
}
