//! Returns of held payments. A REVERSAL links to one POST, so a return of a payment with several POSTs is divided among them.
//!
//! Invariants: a return's key follows from the payment's first POST, whichever POSTs it gives back, so the journal books it only once;
//! whole returns are compared, never their shares; a return that the journal has recorded is divided as it was then.

use std::collections::HashMap;

use tercet_proto::canonical::BusinessDate;
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_storage::mutants::Mutant;

use super::books::{Books, concurrently};
use super::calendar::date_text;
use super::causes::Cause;
use super::input::Instruction;
use super::keys::{Key, is_given};
use super::paid::{Division, Held, Paid, Shares};
use super::payload::asked_date;
use super::twins::{Kinship, id_of_return, of_returns};
use crate::holds::{booked_as, fill, linked_key, linking_to};

/// The payments with these first POSTs as they are now, including POSTs that were booked meanwhile.
pub(super) async fn reread(books: &Books<'_>, first_posts: &[&Paid]) -> Result<Vec<Payment>, ClientError> {
    let holds = first_posts.iter().filter_map(|post| Some(post.held.as_ref()?.key.clone())).collect();
    let since = date_text(first_posts.iter().filter_map(|post| post.dates[1]).min());
    let linking = linking_to(books.client, &books.journal, &holds, (&since, "")).await?;
    let posts = Vec::from_iter(payments(books, linking).await?.into_iter().flat_map(|(_, legs)| legs));
    let parts_of = |first: &Paid| posts.iter().filter(|post| post.is_part_of_same(first)).cloned().collect();
    concurrently(first_posts.iter().map(|first| Payment::read(books, parts_of(first))).collect()).await
}

fn total(entry: &v1::Entry, side: Side, paid: &Paid) -> i128 {
    let postings = entry
        .postings
        .iter()
        .filter(|it| (it.side(), &it.account, &it.currency) == (side, &paid.credited, &paid.currency));
    postings.map(|posting| i128::from(posting.amount)).sum()
}

/// The references and the legs of each booked PAYMENT and POST among `entries`. Holds that are not among them are looked up.
pub(super) async fn payments(
    books: &Books<'_>,
    mut entries: Vec<v1::StoredEntry>,
) -> Result<Vec<(v1::References, Vec<Paid>)>, ClientError> {
    entries.sort_by_key(|stored| stored.seq);
    entries.dedup_by_key(|stored| stored.seq);
    let by_key =
        |it: &v1::StoredEntry| booked_as(it, Kind::Hold).map(|hold| (hold.key.clone(), hold.clone()));
    let mut holds: HashMap<_, _> = entries.iter().filter_map(by_key).collect();
    let linked = entries.iter().filter_map(|stored| booked_as(stored, Kind::Post).and(linked_key(stored)));
    let missing = linked.filter(|key| !holds.contains_key(*key)).map(str::to_owned).collect();
    holds.extend(books.entries(missing).await?.iter().filter_map(by_key));
    entries.retain(|stored| booked_as(stored, Kind::Payment).or(booked_as(stored, Kind::Post)).is_some());
    let (mut payments, mut posted) = (Vec::new(), HashMap::<_, i128>::new());
    for mut stored in entries {
        let hold = linked_key(&stored).and_then(|key| holds.get(key));
        hold.into_iter().for_each(|hold| fill(&mut stored, hold));
        let references = stored.entry.as_ref().and_then(|entry| entry.references.clone());
        let moves_wallet = stored.entry.as_ref().is_some_and(|entry| books.may_move_wallet(entry));
        let mut legs = Paid::legs(stored, &books.banks);
        for paid in &mut legs {
            paid.moves_wallet = moves_wallet;
            let Some(hold) = hold else { continue };
            let reserved = total(hold, Side::Credit, paid);
            let instruction_id = hold.references.clone().unwrap_or_default().instruction_id;
            paid.held = Some(Held {
                key: hold.key.clone(),
                instruction_id,
                date: asked_date(hold),
                reserved,
                posted: 0,
            });
            *posted.entry(paid.whole().map(str::to_owned)).or_default() += i128::from(paid.minor_units);
        }
        payments.push((references.unwrap_or_default(), legs));
    }
    for paid in payments.iter_mut().flat_map(|(_, legs)| legs).filter(|paid| paid.held.is_some()) {
        let sum = posted[&paid.whole().map(str::to_owned)];
        paid.held.iter_mut().for_each(|held| held.posted = sum);
    }
    Ok(payments)
}

/// A recorded REVERSAL of one POST.
struct Reversal {
    seq: u64,
    recorded_at_us: i64,
    post: Paid,
    key: String,
    message_id: String,
    /// Its RtrId.
    id: Option<String>,
    amount: i64,
    /// The date that it asked for.
    date: Option<BusinessDate>,
    is_booked: bool,
    is_return: bool,
}

impl Reversal {
    /// None: a program has made it.
    fn imported_key(&self) -> Option<Key> {
        Key::parse(&self.key).map(|(key, _)| key)
    }

    /// Whether it decides a repetition of its return that asks for `date`. A refused return gets a new attempt with another date.
    fn is_final_for(&self, date: Option<BusinessDate>) -> bool {
        self.is_booked || self.date == date
    }

    /// The shares of a program's return have its id. Without one, they were booked together, each for another POST.
    fn is_further_share_of(&self, first: &Self) -> bool {
        let is_together = self.recorded_at_us == first.recorded_at_us && self.post.key != first.post.key;
        let is_share =
            |it: &Self| it.is_booked && it.imported_key().is_none() && (it.id.is_some() || is_together);
        self.imported_key() == Some(Key::of_share(&first.key, &self.post.key))
            || is_share(self) && is_share(first) && self.id == first.id && self.seq > first.seq
    }
}

/// The entries of one payment by seq and, if there are several, their reversals and returns.
pub(super) struct Payment {
    pub(super) parts: Vec<Paid>,
    reversals: Vec<Reversal>,
}

impl Payment {
    pub(super) async fn read(books: &Books<'_>, parts: Vec<Paid>) -> Result<Self, ClientError> {
        if parts.len() < 2 {
            return Ok(Self { parts, reversals: Vec::new() });
        }
        let keys = parts.iter().map(|paid| paid.key.clone()).collect();
        let since = date_text(parts.iter().filter_map(|post| post.dates[1]).min());
        let linking = linking_to(books.client, &books.journal, &keys, (&since, "")).await?;
        let reversal = |stored: &v1::StoredEntry| {
            let entry = stored.entry.as_ref().filter(|entry| entry.kind() == Kind::Reversal)?;
            let link = entry.link.as_ref()?;
            let post = parts.iter().find(|post| post.key == link.key)?;
            Some(Reversal {
                seq: stored.seq,
                recorded_at_us: stored.recorded_at_us,
                post: post.clone(),
                key: entry.key.clone(),
                message_id: entry.references.as_ref().map(|ids| ids.message_id.clone()).unwrap_or_default(),
                id: id_of_return(entry, post).map(str::to_owned),
                // Another payee of the entry gives nothing of this leg back.
                amount: total(entry, Side::Debit, post).try_into().ok().filter(|amount| *amount > 0)?,
                date: asked_date(entry),
                is_booked: stored.refused.is_none(),
                is_return: link.relation() == Relation::Returns,
            })
        };
        let reversals = linking.iter().filter_map(reversal).collect();
        Ok(Self { parts, reversals })
    }

    /// The first share that this very message has left. Up to 0.3.0, its key followed from the POST that it links to.
    fn recorded(&self, back: &Instruction<'_>) -> Option<&Reversal> {
        let keys = Vec::from_iter(self.parts.iter().map(|post| Key::of_return(&post.key, back)));
        self.reversals.iter().find(|it| {
            it.message_id == back.part.id
                && it.is_final_for(back.date)
                && it.imported_key().is_some_and(|key| keys.contains(&key))
        })
    }

    /// Leaves out what was posted after this return had been recorded.
    pub(super) fn drop_posts_after(&mut self, back: &Instruction<'_>) {
        if let Some(seq) = self.recorded(back).map(|first| first.seq) {
            self.parts.retain(|post| post.seq < seq);
        }
    }

    /// Divides a return of `amount`. `named` are the entries that it may mean, by seq; there is at least one.
    pub(super) fn divide(&self, back: &Instruction<'_>, amount: i64, named: &[&Paid]) -> Division {
        let (shares, has_room) = self.oldest_first(amount, named);
        let unnamed = self.parts.first().filter(|it| it.held.is_some() && !is_given(back.return_id)).cloned();
        let [first_post, _, ..] = &self.parts[..] else {
            return Division { shares, unnamed, ..Division::default() };
        };
        let booked = self.booked_returns();
        let mut division = Division {
            shares,
            has_chosen_posts: has_room && named.len() > 1,
            key: Some(Key::of_return(&first_post.key, back)),
            compared: booked.clone().map(|it| it.seq).collect(),
            ..Division::default()
        };
        if let Some(first) = self.recorded(back) {
            // The usual checks of the first share find it known.
            (division.key, division.shares) = (first.imported_key(), self.shares_of(first));
            division.has_chosen_posts = false;
            division.duplicate = (!self.has_amount(first, amount)).then_some(Cause::KeyTaken);
            return division;
        }
        let alike = Vec::from_iter(self.returns_of(amount).map(|it| it.seq));
        let kinship = |it: &Reversal| {
            of_returns(back.return_id, it.id.as_deref(), alike.contains(&it.seq), it.imported_key().is_some())
        };
        match booked.map(|it| (kinship(it), it)).max_by_key(|(kinship, _)| *kinship) {
            Some((Kinship::Twin, it)) if it.imported_key().is_some() => {
                division.duplicate = Some(Cause::KeyTaken)
            }
            Some((Kinship::Twin, _)) => division.duplicate = Some(Cause::ReturnedById),
            Some((Kinship::Doubtful, _)) => division.duplicate = Some(Cause::ReturnedAlike),
            Some((Kinship::Similar, it)) => division.similar = Some(it.seq),
            _ => {}
        }
        Division { unnamed, ..division }
    }

    /// The keys and attempts of the entries that imports have made for its returns.
    pub(super) fn taken_keys(&self) -> impl Iterator<Item = (Key, u8)> {
        self.reversals.iter().filter_map(|it| Key::parse(&it.key))
    }

    /// Whether another return of this amount is booked, and the one with this key and date is not recorded.
    pub(super) fn has_other_return(&self, key: Key, date: BusinessDate, amount: i64) -> bool {
        let is_own = |it: &Reversal| it.imported_key() == Some(key) && it.is_final_for(Some(date));
        self.returns_of(amount).next().is_some() && !self.reversals.iter().any(is_own)
    }

    fn booked_returns(&self) -> impl Iterator<Item = &Reversal> + Clone {
        self.reversals.iter().filter(|it| it.is_booked && it.is_return)
    }

    /// The first shares of the booked returns that have given back `amount` in all.
    fn returns_of(&self, amount: i64) -> impl Iterator<Item = &Reversal> {
        self.booked_returns().filter(move |it| {
            self.has_amount(it, amount) && !self.reversals.iter().any(|first| it.is_further_share_of(first))
        })
    }

    fn has_amount(&self, first: &Reversal, amount: i64) -> bool {
        self.shares_of(first).iter().map(|(_, share)| i128::from(*share)).sum::<i128>() == amount.into()
    }

    fn shares_of(&self, first: &Reversal) -> Shares {
        let shares = self.reversals.iter().filter(|it| it.key == first.key || it.is_further_share_of(first));
        shares.map(|it| (it.post.clone(), it.amount)).collect()
    }

    /// The shares of a new return, and whether the POSTs have enough left for it.
    fn oldest_first(&self, amount: i64, posts: &[&Paid]) -> (Shares, bool) {
        let (mut shares, mut rest) = (Shares::new(), amount);
        for post in posts {
            let undone = self.reversals.iter().filter(|it| it.post.key == post.key);
            let undone = undone.filter(|it| it.is_booked || Mutant::RefusedReturnCounts.is_planted());
            let share = undone.fold(post.minor_units, |left, it| left.saturating_sub(it.amount)).min(rest);
            if share > 0 {
                shares.push(((*post).clone(), share));
                rest -= share;
            }
        }
        if rest == 0 {
            return (shares, true);
        }
        // Too little is left. The journal refuses the whole amount, and records that.
        let first = shares.first().map(|(post, _)| post).or(posts.first().copied());
        (Vec::from_iter(first.map(|post| (post.clone(), amount))), false)
    }
}

#[cfg(test)]
mod tests {
    use tercet_iso20022::message::{MessageType, Transaction};

    use super::super::input::{example, example_instruction};
    use super::*;

    #[test]
    fn a_return_takes_the_oldest_posts_and_keeps_its_shares() {
        let posts = [("a", 60), ("b", 40), ("c", 100)].map(|(key, minor_units)| Paid {
            key: key.into(),
            minor_units,
            ..Paid::default()
        });
        let back = |id, return_id| {
            example_instruction(MessageType::Pacs004, id, Transaction { return_id, ..example() })
        };
        // R1 of the message M has given back 70.
        let first = Key::of_return("a", &back("M", "R1")).text(1);
        let second = Key::of_share(&first, "b").text(1);

        let booked = |post: &Paid, key, amount| Reversal {
            seq: 0,
            recorded_at_us: 0,
            post: post.clone(),
            key,
            message_id: "M".into(),
            id: Some("R1".into()),
            amount,
            date: example().date,
            is_booked: true,
            is_return: true,
        };
        // A refused return has given nothing back.
        let refused =
            Reversal { is_booked: false, id: Some("R9".into()), ..booked(&posts[1], "own".into(), 25) };
        let reversals =
            vec![booked(&posts[0], first, 60), Reversal { seq: 1, ..booked(&posts[1], second, 10) }, refused];
        let payment = Payment { parts: posts.to_vec(), reversals };
        for (message_id, return_id, amount, expected) in [
            ("M", "R1", 70, Ok("a60 b10")),
            ("N", "R1", 70, Err(Cause::KeyTaken)),
            ("N", "", 70, Err(Cause::ReturnedAlike)),
            ("N", "", 10, Ok("b10")),
            ("N", "", 60, Ok("b30 c30")),
            ("M", "R1", 60, Err(Cause::KeyTaken)),
            ("N", "R1", 10, Err(Cause::KeyTaken)),
            ("N", "R2", 30, Ok("b30")),
            ("N", "R2", 130, Ok("b30 c100")),
            ("N", "R2", 131, Ok("b131")),
        ] {
            let division = payment.divide(&back(message_id, return_id), amount, &posts.each_ref());
            let text =
                Vec::from_iter(division.shares.iter().map(|(post, share)| format!("{}{share}", post.key)))
                    .join(" ");
            assert_eq!(
                division.duplicate.map_or(Ok(text.as_str()), Err),
                expected,
                "{message_id} {return_id} {amount}"
            );
            assert_eq!(division.key, Some(Key::of_return("a", &back(message_id, return_id))));
        }
    }
}
