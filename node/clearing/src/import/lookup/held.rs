//! Returns of held payments. A REVERSAL links to one POST, so a return of a payment with several POSTs is divided among them.
//!
//! Invariant: whole returns are compared, never their shares. The ledger sees only those, so that is done here.

use std::collections::HashMap;

use tercet_proto::client::ClientError;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::books::Books;
use crate::holds::{booked_as, fill, linked_key, linking_to};
use crate::import::causes::Cause;
use crate::import::draft::calendar::date_text;
use crate::import::draft::keys::{Key, is_given, is_imported, share_key};
use crate::import::draft::payload::asked_date;
use crate::import::paid::{Division, Held, Paid, Shares};
use crate::import::read::input::Instruction;

fn total(entry: &v1::Entry, side: Side, paid: &Paid) -> i128 {
    let postings = entry
        .postings
        .iter()
        .filter(|it| (it.side(), &it.account, &it.currency) == (side, &paid.credited, &paid.currency));
    postings.map(|posting| i128::from(posting.amount)).sum()
}

/// The seq, the references and the legs of each booked PAYMENT and POST among `entries`. Holds that are not among them are looked up.
pub(crate) async fn payments(
    books: &Books<'_>,
    mut entries: Vec<v1::StoredEntry>,
) -> Result<Vec<(u64, v1::References, Vec<Paid>)>, ClientError> {
    entries.sort_by_key(|stored| stored.seq);
    entries.dedup_by_key(|stored| stored.seq);
    let by_key =
        |it: &v1::StoredEntry| booked_as(it, Kind::Hold).map(|hold| (hold.key.clone(), hold.clone()));
    let mut holds: HashMap<_, _> = entries.iter().filter_map(by_key).collect();
    let linked = entries.iter().filter_map(|stored| booked_as(stored, Kind::Post).and(linked_key(stored)));
    let missing = linked.filter(|key| !holds.contains_key(*key)).map(str::to_owned).collect();
    holds.extend(books.named(missing).await?.iter().filter_map(by_key));
    entries.retain(|stored| booked_as(stored, Kind::Payment).or(booked_as(stored, Kind::Post)).is_some());
    let (mut payments, mut posted) = (Vec::new(), HashMap::<_, i128>::new());
    for mut stored in entries {
        let hold = linked_key(&stored).and_then(|key| holds.get(key));
        hold.into_iter().for_each(|hold| fill(&mut stored, hold));
        let references = stored.entry.as_ref().and_then(|entry| entry.references.clone());
        let moves_wallet = stored.entry.as_ref().is_some_and(|entry| books.may_move_wallet(entry));
        let (seq, mut legs) = (stored.seq, Paid::legs(stored, &books.banks));
        for paid in &mut legs {
            paid.moves_wallet = moves_wallet;
            let Some(hold) = hold else { continue };
            let reserved = total(hold, Side::Credit, paid);
            paid.held = Some(Held { key: hold.key.clone(), date: asked_date(hold), reserved, posted: 0 });
            *posted.entry(paid.whole().map(str::to_owned)).or_default() += i128::from(paid.minor_units);
        }
        payments.push((seq, references.unwrap_or_default(), legs));
    }
    for paid in payments.iter_mut().flat_map(|(.., legs)| legs).filter(|paid| paid.held.is_some()) {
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
    /// Its RtrId.
    id: String,
    amount: i64,
    is_imported: bool,
    is_booked: bool,
    is_return: bool,
}

impl Reversal {
    /// The shares of a program's return have its id. Without one, they were booked together, each for another POST.
    fn is_further_share_of(&self, first: &Self) -> bool {
        let is_together = self.recorded_at_us == first.recorded_at_us && self.post.key != first.post.key;
        let is_share = |it: &Self| it.is_booked && !it.is_imported && (is_given(&it.id) || is_together);
        self.key == share_key(&first.key, &self.post.key)
            || is_share(self) && is_share(first) && self.id == first.id && self.seq > first.seq
    }
}

/// The entries of one payment by seq and, if there are several, their reversals and returns.
pub(crate) struct Payment {
    pub(crate) parts: Vec<Paid>,
    reversals: Vec<Reversal>,
}

impl Payment {
    pub(crate) async fn read(books: &Books<'_>, parts: Vec<Paid>) -> Result<Self, ClientError> {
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
                id: entry.references.as_ref().map(|ids| ids.instruction_id.clone()).unwrap_or_default(),
                // Another payee of the entry gives nothing of this leg back.
                amount: total(entry, Side::Debit, post).try_into().ok().filter(|amount| *amount > 0)?,
                is_imported: is_imported(entry),
                is_booked: stored.refused.is_none(),
                is_return: link.relation() == Relation::Returns,
            })
        };
        let reversals = linking.iter().filter_map(reversal).collect();
        Ok(Self { parts, reversals })
    }

    /// Leaves out what was posted after an earlier release had booked this group return.
    pub(crate) fn drop_posts_after(&mut self, back: &Instruction<'_>) {
        let keys = Vec::from_iter(self.parts.iter().map(|post| Some(Key::of_return(&post.key, back))));
        if let Some(seq) =
            self.reversals.iter().find(|it| keys.contains(&Key::parse(&it.key))).map(|first| first.seq)
        {
            self.parts.retain(|post| post.seq < seq);
        }
    }

    /// Divides a return of `amount`. `named` are the entries that it may mean, by seq; there is at least one.
    pub(crate) fn divide(&self, back: &Instruction<'_>, amount: i64, named: &[&Paid]) -> Division {
        let (shares, has_room) = self.oldest_first(amount, named);
        let same = self.booked_returns().find(|it| is_given(back.return_id) && it.id == back.return_id);
        // A program may have copied the id from the payment.
        let is_named = |it: &Reversal| {
            is_given(&it.id) && (it.is_imported || it.id != it.post.references.instruction_id)
        };
        let alike = self.returns_of(amount).filter(|it| !is_given(back.return_id) || !is_named(it)).last();
        let alike = alike.filter(|_| !back.is_confirmed()).map(|it| Cause::MayRepeat(it.seq));
        Division {
            shares,
            has_chosen_posts: has_room && named.len() > 1,
            is_of_parts: self.parts.len() > 1,
            payment_key: self.parts.first().map(|first| first.key.clone()).unwrap_or_default(),
            part_keys: self.parts.iter().map(|part| part.key.clone()).collect(),
            compared: self.booked_returns().map(|it| it.seq).collect(),
            repetition: same.map(|it| Cause::Duplicate(it.seq)).or(alike),
        }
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
        let shares = self.reversals.iter().filter(|it| it.key == first.key || it.is_further_share_of(first));
        shares.map(|it| i128::from(it.amount)).sum::<i128>() == amount.into()
    }

    /// The shares of a new return, and whether the POSTs have enough left for it.
    fn oldest_first(&self, amount: i64, posts: &[&Paid]) -> (Shares, bool) {
        let (mut shares, mut rest) = (Shares::new(), amount);
        for post in posts {
            let undone = self.reversals.iter().filter(|it| it.post.key == post.key && it.is_booked);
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

    use super::*;
    use crate::import::draft::keys::Stem;
    use crate::import::read::input::{example, example_instruction};

    #[test]
    fn a_return_takes_the_oldest_posts_and_is_compared_as_a_whole() {
        let posts = [("a", 60), ("b", 40), ("c", 100)].map(|(key, minor_units)| Paid {
            key: key.into(),
            minor_units,
            ..Paid::default()
        });
        let back = |id, return_id| {
            example_instruction(MessageType::Pacs004, id, Transaction { return_id, ..example() })
        };
        // R1 of the message M has given back 70.
        let first = Stem::of(&back("M", "R1")).to_string();
        let second = share_key(&first, "b");

        let booked = |post: &Paid, key, amount| Reversal {
            seq: 0,
            recorded_at_us: 0,
            post: post.clone(),
            key,
            id: "R1".into(),
            amount,
            is_imported: true,
            is_booked: true,
            is_return: true,
        };
        // A refused return has given nothing back.
        let refused = Reversal { is_booked: false, id: "R9".into(), ..booked(&posts[1], "own".into(), 25) };
        let reversals =
            vec![booked(&posts[0], first, 60), Reversal { seq: 1, ..booked(&posts[1], second, 10) }, refused];
        let payment = Payment { parts: posts.to_vec(), reversals };
        for (message_id, return_id, amount, expected) in [
            ("N", "R1", 70, Err(Cause::Duplicate(0))),
            ("N", "", 70, Err(Cause::MayRepeat(0))),
            ("N", "", 10, Ok("b10")),
            ("N", "", 60, Ok("b30 c30")),
            ("N", "R1", 10, Err(Cause::Duplicate(0))),
            ("N", "R2", 70, Ok("b30 c40")),
            ("N", "R2", 30, Ok("b30")),
            ("N", "R2", 130, Ok("b30 c100")),
            ("N", "R2", 131, Ok("b131")),
        ] {
            let division = payment.divide(&back(message_id, return_id), amount, &posts.each_ref());
            let text =
                Vec::from_iter(division.shares.iter().map(|(post, share)| format!("{}{share}", post.key)))
                    .join(" ");
            assert_eq!(
                division.repetition.map_or(Ok(text.as_str()), Err),
                expected,
                "{message_id} {return_id} {amount}"
            );
        }
    }
}
