//! A balance as it was before a change that is not placed yet, and its form in a checkpoint. Readers are shown it until the change is placed.
//!
//! Invariant: reading never panics, whatever the bytes.

use tercet_proto::canonical::{BusinessDate, Reader};

use super::terms::Capped;
use super::{Slot, Totals};

/// A balance before a change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Before {
    pub(super) totals: Totals,
    /// None: nothing was held.
    held: Option<HeldBefore>,
    /// The balance as session caps counted it. None: there were none.
    pub(super) capped: Option<Capped>,
}

/// What was held, on the business date of the change and on the one before: the change may be the first one after a cut-off.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HeldBefore {
    dates: Dates,
    now: Totals,
    /// None: no hold has expired between the two dates.
    earlier: Option<Box<Totals>>,
}

impl HeldBefore {
    fn new(dates: Dates, [now, earlier]: [Totals; 2]) -> Self {
        Self { dates, now, earlier: (earlier != now).then(|| Box::new(earlier)) }
    }

    fn on_dates(&self) -> [Totals; 2] {
        [self.now, self.earlier.as_deref().copied().unwrap_or(self.now)]
    }
}

/// The business date, and the one before it. They are the same before the first cut-off.
pub(super) type Dates = [BusinessDate; 2];

impl Before {
    pub(super) fn new(slot: &Slot, dates: Dates, capped: Option<Capped>) -> Self {
        let held = slot.terms.as_ref().map(|terms| dates.map(|date| terms.held(date)));
        let held = held.filter(|on| *on != [Totals::default(); 2]);
        Self { totals: slot.totals, held: held.map(|on| HeldBefore::new(dates, on)), capped }
    }

    pub(super) fn held(&self, date: BusinessDate) -> Totals {
        let Some(held) = &self.held else { return Totals::default() };
        held.on_dates()[usize::from(date < held.dates[0])]
    }
}

fn put_totals(out: &mut Vec<u8>, totals: Totals) {
    out.extend_from_slice(&totals.debits.to_le_bytes());
    out.extend_from_slice(&totals.credits.to_le_bytes());
}

/// Writes a balance as it was: key u8 length + bytes, totals, flags u8; with 1: two business dates u32 each, and the held totals on them;
/// with 2: what was spendable, i128; with 4: the debts, i128.
pub(super) fn put_before(out: &mut Vec<u8>, key: &[u8], before: &Before) {
    let spendable = before.capped.map(|capped| capped.spendable);
    let debts = before.capped.and_then(|capped| capped.debts);
    out.push(u8::try_from(key.len()).unwrap_or(u8::MAX));
    out.extend_from_slice(key);
    put_totals(out, before.totals);
    out.push(
        u8::from(before.held.is_some()) | u8::from(spendable.is_some()) << 1 | u8::from(debts.is_some()) << 2,
    );
    if let Some(held) = &before.held {
        held.dates.iter().for_each(|date| out.extend_from_slice(&date.number().to_le_bytes()));
        held.on_dates().into_iter().for_each(|totals| put_totals(out, totals));
    }
    out.extend(spendable.into_iter().chain(debts).flat_map(i128::to_le_bytes));
}

/// Reads what [`put_before`] has written. None: it is malformed.
pub(super) fn read_before<'a>(reader: &mut Reader<'a>) -> Option<(&'a [u8], Before)> {
    fn totals(reader: &mut Reader<'_>) -> Option<Totals> {
        let mut sum = || reader.array("balance").ok().map(u128::from_le_bytes);
        Some(Totals { debits: sum()?, credits: sum()? })
    }
    let length = reader.u8("balance").ok()?;
    let key = reader.bytes(length.into(), "balance").ok()?;
    let mut before = Before { totals: totals(reader)?, ..Before::default() };
    let flags = reader.u8("held").ok()?;
    if flags & 1 != 0 {
        let mut date = || BusinessDate::from_number(reader.u32("held").ok()?).ok();
        let dates = [date()?, date()?];
        let on = [totals(reader)?, totals(reader)?];
        before.held = Some(HeldBefore::new(dates, on));
    }
    if flags & 2 != 0 {
        let mut amount = || reader.array("balance").ok().map(i128::from_le_bytes);
        let spendable = amount()?;
        before.capped =
            Some(Capped { spendable, debts: if flags & 4 != 0 { Some(amount()?) } else { None } });
    }
    Some((key, before))
}
