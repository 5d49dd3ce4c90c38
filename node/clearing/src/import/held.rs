//! Returns of held payments. A REVERSAL links to one POST, so a return of a payment with several POSTs is divided among them.
//!
//! Invariants: a return that the journal has recorded is divided as it was then; a new one begins at the oldest POST of which anything is
//! left, so two imports that can both book it give it the same key.

use std::collections::{BTreeMap, HashMap};

use futures::{StreamExt, TryStreamExt, stream};
use tercet_iso20022::message::Transaction;
use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::books::{Books, LOOKUPS_IN_FLIGHT};
use super::keys::{Key, is_given};
use super::originals::{Held, Paid, asked_date};
use super::verdict::Cause;
use crate::holds::{booked_as, fill, linked_key};

/// How much a return gives back of each entry of its payment, in minor units. The first share gets the return's own key.
pub(super) type Shares = Vec<(Paid, i64)>;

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
    let (mut holds, mut lookups) = (HashMap::new(), BTreeMap::new());
    for stored in &entries {
        holds.extend(booked_as(stored, Kind::Hold).map(|hold| (hold.key.clone(), hold.clone())));
        if let Some(key) =
            booked_as(stored, Kind::Post).and(linked_key(stored)).filter(|key| !holds.contains_key(*key))
        {
            lookups.insert(key.to_owned(), books.entry(key.to_owned()));
        }
    }
    let mut lookups = stream::iter(lookups.into_values()).buffered(LOOKUPS_IN_FLIGHT);
    while let Some(stored) = lookups.try_next().await? {
        holds.extend(stored.and_then(|stored| stored.entry).map(|hold| (hold.key.clone(), hold)));
    }
    entries.retain(|stored| booked_as(stored, Kind::Payment).or(booked_as(stored, Kind::Post)).is_some());
    let (mut payments, mut posted) = (Vec::new(), HashMap::<_, i128>::new());
    for mut stored in entries {
        let hold = linked_key(&stored).and_then(|key| holds.get(key));
        hold.into_iter().for_each(|hold| fill(&mut stored, hold));
        let references = stored.entry.as_ref().and_then(|entry| entry.references.clone());
        let mut legs = Paid::legs(stored, &books.banks);
        for paid in &mut legs {
            let Some(hold) = hold else { break };
            let reserved = total(hold, Side::Credit, paid);
            paid.held = Some(Held { key: hold.key.clone(), date: asked_date(hold), reserved, posted: 0 });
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
struct Reversal<'a> {
    post: &'a Paid,
    key: &'a str,
    references: v1::References,
    amount: i64,
    is_booked: bool,
}

/// The reversals and returns of one payment's POSTs.
pub(super) struct Reversals<'a>(Vec<Reversal<'a>>);

impl<'a> Reversals<'a> {
    /// `linking` has the entries that link to the POSTs.
    pub(super) fn of(posts: &[&'a Paid], linking: &'a [v1::StoredEntry]) -> Self {
        let reversal = |stored: &'a v1::StoredEntry| {
            let entry = stored.entry.as_ref().filter(|entry| entry.kind() == Kind::Reversal)?;
            let post = *posts.iter().find(|post| linked_key(stored) == Some(post.key.as_str()))?;
            let amount = total(entry, Side::Debit, post).try_into().ok()?;
            let references = entry.references.clone().unwrap_or_default();
            Some(Reversal { post, key: &entry.key, references, amount, is_booked: stored.refused.is_none() })
        };
        Self(linking.iter().filter_map(reversal).collect())
    }

    /// Divides a return of `amount`. `named` are the POSTs that it may mean, by seq; there is at least one.
    pub(super) fn divide(
        &self,
        (message_id, back): (&str, &Transaction<'_>),
        amount: i64,
        named: &[&Paid],
    ) -> Result<Shares, Cause> {
        let has_amount = |first: &Reversal<'_>| {
            self.shares_of(first).iter().map(|(_, share)| i128::from(*share)).sum::<i128>() == amount.into()
        };
        let is_own = |it: &&Reversal<'_>| {
            it.references.message_id == message_id
                && Key::parse(it.key)
                    .is_some_and(|(key, _)| key == Key::of_return(&it.post.key, message_id, back))
        };
        let is_repeated = |it: &&Reversal<'_>| match back.return_id {
            _ if !it.is_booked => false,
            id if is_given(id) => {
                id == it.references.instruction_id && id != it.post.references.instruction_id
            }
            _ => has_amount(it) && named.contains(&it.post),
        };
        // The usual checks of the first share then find the return known, or a duplicate.
        let earlier: Vec<_> = self.0.iter().filter(is_own).chain(self.0.iter().filter(is_repeated)).collect();
        match earlier.iter().find(|first| has_amount(first) && !self.is_further_share(first)) {
            Some(first) => Ok(self.shares_of(first)),
            None if earlier.iter().any(|it| is_own(it) || is_given(back.return_id)) => Err(Cause::KeyTaken),
            None => Ok(self.oldest_first(amount, named)),
        }
    }

    fn is_further_share(&self, it: &Reversal<'_>) -> bool {
        self.0.iter().any(|first| it.key == Key::of_share(first.key, &it.post.key).text(1))
    }

    fn shares_of(&self, first: &Reversal<'_>) -> Shares {
        let belongs = |it: &&Reversal<'_>| {
            it.key == first.key || it.key == Key::of_share(first.key, &it.post.key).text(1)
        };
        self.0.iter().filter(belongs).map(|it| (it.post.clone(), it.amount)).collect()
    }

    fn oldest_first(&self, amount: i64, posts: &[&Paid]) -> Shares {
        let (mut shares, mut rest) = (Shares::new(), amount);
        for post in posts {
            let undone = self.0.iter().filter(|it| it.is_booked && it.post.key == post.key);
            let share = undone.fold(post.minor_units, |left, it| left.saturating_sub(it.amount)).min(rest);
            if share > 0 {
                shares.push(((*post).clone(), share));
                rest -= share;
            }
        }
        if rest == 0 {
            return shares;
        }
        // Too little is left. The journal refuses the whole amount, and records that.
        let first = shares.first().map(|(post, _)| post).or(posts.first().copied());
        Vec::from_iter(first.map(|post| (post.clone(), amount)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::input::example;
    use super::*;

    #[test]
    fn a_return_takes_the_oldest_posts_and_keeps_its_shares() {
        let posts = [("a", 60), ("b", 40), ("c", 100)].map(|(key, minor_units)| Paid {
            key: key.into(),
            minor_units,
            ..Paid::default()
        });
        let back = |return_id| Transaction { return_id, ..example() };
        // R1 of the message M has given back 70.
        let first = Key::of_return("a", "M", &back("R1")).text(1);
        let second = Key::of_share(&first, "b").text(1);
        let references =
            v1::References { message_id: "M".into(), instruction_id: "R1".into(), ..Default::default() };
        let booked = |post, key, amount| Reversal {
            post,
            key,
            references: references.clone(),
            amount,
            is_booked: true,
        };
        let reversals =
            Reversals(vec![booked(&posts[0], first.as_str(), 60), booked(&posts[1], second.as_str(), 10)]);
        for (message_id, return_id, amount, expected) in [
            ("M", "R1", 70, Ok("a60 b10")),
            ("N", "R1", 70, Ok("a60 b10")),
            ("N", "", 70, Ok("a60 b10")),
            ("M", "R1", 60, Err(Cause::KeyTaken)),
            ("N", "R1", 10, Err(Cause::KeyTaken)),
            ("N", "R2", 30, Ok("b30")),
            ("N", "R2", 130, Ok("b30 c100")),
            ("N", "R2", 131, Ok("b131")),
        ] {
            let shares = reversals.divide((message_id, &back(return_id)), amount, &posts.each_ref());
            let text = |shares: Shares| {
                Vec::from_iter(shares.iter().map(|(post, share)| format!("{}{share}", post.key))).join(" ")
            };
            assert_eq!(shares.map(text), expected.map(str::to_owned), "{message_id} {return_id} {amount}");
        }
    }
}
