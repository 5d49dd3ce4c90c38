//! What a seed decides about a clearing house. Pure.

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tercet_proto::v1::DurabilityClass;

/// With two defaulters and two survivors that fail, one bank is still left to pay.
pub(super) const BANKS: [&str; 5] = ["AAAACNBJ", "BBBBCNSH", "CCCCCNGZ", "DDDDCNBJ", "EEEECNSZ"];

/// Each bank with its weight in the sharing of a loss.
pub(super) fn weights() -> impl Iterator<Item = (String, i64)> {
    BANKS.into_iter().map(str::to_owned).zip(1..)
}

/// How a payment reaches the house.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Channel {
    Program,
    File,
    ProgramThenFile,
    FileThenProgram,
    BothAtOnce,
}

impl Channel {
    /// In which of a session's two waves the program sends it, and in which the file comes.
    pub(super) const fn waves(self) -> [Option<u8>; 2] {
        match self {
            Self::Program => [Some(0), None],
            Self::File => [None, Some(0)],
            Self::ProgramThenFile => [Some(0), Some(1)],
            Self::FileThenProgram => [Some(1), Some(0)],
            Self::BothAtOnce => [Some(0), Some(0)],
        }
    }
}

/// Whether a program books a payment as one entry, or as a HOLD and a POST.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phases {
    One,
    PostedAtOnce,
    /// The POST races with the time-out.
    PostedLate,
    /// The hold is larger than the payment, and its rest times out.
    PostedInPart,
}

/// A true payment, or a true return.
#[derive(Debug, Clone)]
pub(super) struct Payment {
    /// No other has it.
    pub(super) id: String,
    pub(super) tx_id: String,
    pub(super) uetr: String,
    pub(super) from: &'static str,
    pub(super) to: &'static str,
    pub(super) currency: &'static str,
    pub(super) amount: i64,
    pub(super) channel: Channel,
    pub(super) phases: Phases,
    /// Whether the payer goes by its other name.
    pub(super) uses_alias: bool,
    /// A third bank that gets a fee on top of the amount, and that fee. Only programs book one.
    pub(super) fee: Option<(&'static str, i64)>,
    /// The id of the payment that it returns.
    pub(super) returns: Option<String>,
}

impl Payment {
    /// The banks that it credits, each with its amount.
    pub(super) fn credits(&self) -> impl Iterator<Item = (&'static str, i64)> {
        [(self.to, self.amount)].into_iter().chain(self.fee)
    }
}

/// The largest debtor of a session in a currency pays nothing in.
#[derive(Debug, Clone, Copy)]
pub(super) struct NonPayment {
    pub(super) currency: &'static str,
    /// Whether a survivor then fails to pay its share.
    pub(super) spreads: bool,
    /// Whether the other operator says FINAL while the cover is booked.
    pub(super) has_hasty_final: bool,
    /// How many thirds of its debt come late, each as a payment of its own.
    pub(super) thirds_repaid: i64,
    /// Whether an operator mistypes the first of those.
    pub(super) is_mistyped: bool,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) number: u32,
    pub(super) payments: Vec<Payment>,
    pub(super) default: Option<NonPayment>,
    /// Whether a program settles it, and not the operators.
    pub(super) is_settled_by_program: bool,
}

#[derive(Debug)]
pub(super) struct Script {
    pub(super) class: DurabilityClass,
    /// Whether the operators override the doubts about a default. Otherwise a doubt blocks their work.
    pub(super) overrides: bool,
    pub(super) currencies: &'static [&'static str],
    /// The number of POSITION accounts of each bank.
    pub(super) accounts: [usize; BANKS.len()],
    /// What the fund holds in each currency.
    pub(super) fund: i64,
    pub(super) sessions: Vec<Session>,
    /// Whether the sessions' defaults are covered one after the other, and not at the same time.
    pub(super) covers_in_turn: bool,
    /// The payments that come after the settlement, just before the city is lost. Empty: it is not lost.
    pub(super) last_payments: Vec<Payment>,
    pub(super) hold_timeout_seconds: u32,
    /// The largest error of a wall clock.
    pub(super) clock_error_ms: i64,
    /// The payments that are reserved during the day, and never posted.
    pub(super) abandoned: Vec<Payment>,
}

fn pick<T: Copy, const N: usize>(rng: &mut SmallRng, choices: [T; N]) -> T {
    choices[rng.random_range(0..N)]
}

fn draw_channel(rng: &mut SmallRng) -> Channel {
    use Channel::{BothAtOnce, File, FileThenProgram, Program, ProgramThenFile};
    pick(rng, [Program, File, ProgramThenFile, FileThenProgram, BothAtOnce])
}

/// A bank's member id, which is declared as its alias.
pub(super) fn alias_of(bank: &str) -> String {
    format!("1021000999{}", bank.bytes().next().unwrap_or_default())
}

impl Script {
    /// Even seeds have the default class.
    pub(super) fn draw(seed: u64, rng: &mut SmallRng) -> Self {
        let mut script = Self {
            class: if seed.is_multiple_of(2) { DurabilityClass::Geo } else { DurabilityClass::City },
            overrides: true,
            currencies: pick(rng, [&["CNY"][..], &["CNY", "USD"]]),
            accounts: BANKS.map(|_| pick(rng, [1, 1, 2, 3])),
            fund: pick(rng, [0, 3_000, 3_000, 1_000_000]),
            sessions: Vec::new(),
            covers_in_turn: false,
            last_payments: Vec::new(),
            hold_timeout_seconds: pick(rng, [1, 1, 2]),
            // Large errors are rare, because they delay time-outs by a minute, which is expensive to simulate.
            clock_error_ms: if rng.random_ratio(1, 25) { 3_600_000 } else { pick(rng, [200, 1_500]) },
            abandoned: Vec::new(),
        };
        for number in 1..=2 {
            let session = script.draw_session(rng, number);
            script.sessions.push(session);
        }
        for at in 0..pick(rng, [0, 0, 4]) {
            let payment = script.draw_payment(rng, format!("P3-{at}"));
            script.last_payments.push(Payment { channel: Channel::Program, ..payment });
        }
        script.abandoned = (0..3).map(|at| script.draw_payment(rng, format!("A-{at}"))).collect();
        script.covers_in_turn = rng.random_ratio(1, 4);
        script
    }

    /// A bank's POSITION accounts.
    pub(super) fn accounts_of(&self, bank: &str) -> Vec<String> {
        let count =
            BANKS.iter().zip(self.accounts).find(|(name, _)| **name == bank).map_or(1, |(_, count)| count);
        (1..=count).map(|at| if at == 1 { bank.to_owned() } else { format!("{bank}-{at}") }).collect()
    }

    pub(super) fn draw_session(&self, rng: &mut SmallRng, number: u32) -> Session {
        let mut payments: Vec<Payment> = Vec::new();
        for at in 0..rng.random_range(5..12) {
            let mut payment = self.draw_payment(rng, format!("P{number}-{at}"));
            match payments.last().filter(|_| rng.random_ratio(1, 3)) {
                // The payee passes a payment on under its UETR and its TxId.
                Some(last) if last.id == last.tx_id && ![last.from, last.to].contains(&payment.to) => {
                    payment = Payment {
                        id: payment.id,
                        from: last.to,
                        to: payment.to,
                        channel: payment.channel,
                        fee: None,
                        ..last.clone()
                    };
                }
                // A second payment differs from the first only in its references.
                Some(last) => {
                    let Payment { from, to, currency, amount, .. } = *last;
                    payment = Payment { from, to, currency, amount, ..payment };
                }
                None => {}
            }
            if payment.channel == Channel::Program && rng.random() {
                let third = BANKS.into_iter().find(|bank| ![payment.from, payment.to].contains(bank));
                payment.fee = third.map(|bank| (bank, rng.random_range(1..50)));
            }
            // These fees go to ordinary accounts, and a bank that is paid twice under one UETR raises a doubt.
            if let Some(last) = payments.last_mut().filter(|last| last.uetr == payment.uetr) {
                last.fee.take_if(|(bank, _)| payment.credits().any(|(to, _)| to == *bank));
            }
            payments.push(payment);
        }
        let earlier = self.sessions.last().map_or(&[][..], |session| &session.payments);
        for original in earlier.sample(rng, 2).filter(|payment| payment.returns.is_none()) {
            // Two returns of one payment differ only in their ids.
            for at in 0..rng.random_range(0..3) {
                payments.push(Payment {
                    id: format!("R-{}-{at}", original.id),
                    from: original.to,
                    to: original.from,
                    amount: original.amount / 3,
                    channel: draw_channel(rng),
                    phases: Phases::One,
                    uses_alias: false,
                    fee: None,
                    returns: Some(original.id.clone()),
                    ..original.clone()
                });
            }
        }
        let default = rng.random_ratio(3, 4).then(|| NonPayment {
            currency: self.currencies[pick(rng, [0, 0, 1]) % self.currencies.len()],
            spreads: rng.random_ratio(1, 3),
            has_hasty_final: rng.random_ratio(1, 3),
            thirds_repaid: pick(rng, [0, 1, 2, 3, 3]),
            is_mistyped: rng.random_ratio(1, 3),
        });
        Session { number, payments, is_settled_by_program: default.is_none() && rng.random(), default }
    }

    pub(super) fn draw_payment(&self, rng: &mut SmallRng, id: String) -> Payment {
        let from = rng.random_range(0..BANKS.len());
        Payment {
            tx_id: id.clone(),
            id,
            uetr: format!("{:08x}-0000-4000-8000-{:012x}", rng.random::<u32>(), rng.random::<u32>()),
            from: BANKS[from],
            to: BANKS[(from + rng.random_range(1..BANKS.len())) % BANKS.len()],
            currency: self.currencies[rng.random_range(0..self.currencies.len())],
            amount: rng.random_range(100..20_000),
            channel: draw_channel(rng),
            phases: match rng.random_range(0..10) {
                0..3 => Phases::PostedAtOnce,
                3 => Phases::PostedLate,
                4 => Phases::PostedInPart,
                _ => Phases::One,
            },
            uses_alias: rng.random_ratio(1, 4),
            fee: None,
            returns: None,
        }
    }
}
