//! Finds each item's counterpart.
//!
//! Invariants: an item has at most one counterpart, of the same direction. Of several with one reference, those are paired first that
//! agree in amount and date, and then in the other bank. The time grows with the number of items, however many share a reference.

use std::hash::{BuildHasher, Hash, RandomState};

use super::item::Item;
use super::marks::{Mark, Marks};

/// What two items must share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Link {
    /// All references and the key.
    All,
    /// A payment and its cover have one UETR.
    UetrAndTransactionId,
    UetrAndEndToEndId,
    Uetr,
    /// Banks choose their transaction ids alone, so one id may serve several payments.
    BothIds,
    TransactionId,
    EndToEndId,
    /// The journal's entry has no reference, and the file names its key.
    Key,
    /// It has no reference, and the file names the posting as Tercet does.
    Place,
    /// The file does not say which reference it has, and it is the journal's UETR, TxId, end-to-end id or key.
    Other(usize),
    /// Neither has a reference.
    Nothing,
    /// The journal's entry is a POST, and the file names its key, its place, its hold's key or nothing. Up to 0.3.0, statements showed a
    /// POST without the references of its hold.
    PostKey,
    PostPlace,
    HoldKey,
    UnnamedPost,
}

/// What else they must share.
#[derive(Debug, Clone, Copy)]
struct Likeness {
    amount: bool,
    date: bool,
    bank: bool,
}

const EQUAL: Likeness = Likeness { amount: true, date: true, bank: false };
const FROM_EQUAL_TO_UNLIKE: [Likeness; 4] = [
    EQUAL,
    Likeness { amount: true, date: false, bank: false },
    Likeness { amount: false, date: true, bank: false },
    Likeness { amount: false, date: false, bank: false },
];

/// Whether two items may have different values of a stronger reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Conflict {
    Refused,
    Allowed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    File,
    Journal,
}

impl Link {
    /// The texts to share. None: the item cannot be linked like this.
    fn texts(self, item: &Item, side: Side) -> Option<[Option<Mark>; 4]> {
        let Marks { uetr, transaction_id, end_to_end_id, key, place, other } = item.marks;
        let is_bare = item.marks.strongest_reference().is_none();
        let two = |first: Option<Mark>, second| first.map(|_| [first, second, None, None]);
        let one = |text| two(text, None);
        let may_be_post = if side == Side::File { end_to_end_id.is_none() } else { other.is_some() };
        match self {
            Self::PostKey | Self::PostPlace | Self::HoldKey | Self::UnnamedPost if !may_be_post => None,
            Self::PostKey => one(key),
            Self::PostPlace => one(place),
            Self::HoldKey if side == Side::File => one(key.or(other)),
            Self::HoldKey => one(other),
            Self::UnnamedPost => (is_bare && other.is_none() || side == Side::Journal).then_some([None; 4]),
            Self::All => Some([uetr, transaction_id, end_to_end_id, key]),
            Self::UetrAndTransactionId => two(uetr, transaction_id),
            Self::UetrAndEndToEndId => two(uetr, end_to_end_id),
            Self::Other(_) if side == Side::File => one(other).filter(|_| is_bare),
            Self::Other(at) => one([uetr, transaction_id, end_to_end_id, key][at]),
            Self::Uetr => one(uetr),
            Self::BothIds => two(transaction_id, end_to_end_id),
            Self::TransactionId => one(transaction_id),
            Self::EndToEndId => one(end_to_end_id),
            Self::Key => one(key).filter(|_| is_bare || side == Side::File),
            Self::Place => one(place).filter(|_| is_bare || side == Side::File),
            Self::Nothing => is_bare.then_some([None; 4]),
        }
    }

    /// A bit for each stronger reference that the item has. If two items that are left over both have one, it differs.
    fn stronger(self, item: &Item) -> u8 {
        let uetr = u8::from(item.marks.uetr.is_some());
        match self {
            Self::BothIds | Self::TransactionId => uetr,
            Self::EndToEndId => uetr | u8::from(item.marks.transaction_id.is_some()) << 1,
            _ => 0,
        }
    }
}

/// The counterparts of a file's items.
#[derive(Debug)]
pub(super) struct Pairs {
    /// For each item of the file, the index of the journal's.
    pub(super) of_file: Vec<Option<usize>>,
    /// For each item of the journal, whether it has one.
    pub(super) is_paired: Vec<bool>,
}

impl Pairs {
    pub(super) fn match_items(file: &[Item], journal: &[Item]) -> Self {
        let mut pairs = Self { of_file: vec![None; file.len()], is_paired: vec![false; journal.len()] };
        let mut pass = |link, likeness: Likeness, conflict| {
            pairs.pass(file, journal, link, Likeness { bank: true, ..likeness }, conflict);
            pairs.pass(file, journal, link, likeness, conflict);
        };
        for link in [Link::All, Link::UetrAndTransactionId, Link::UetrAndEndToEndId] {
            pass(link, EQUAL, Conflict::Refused);
        }
        for likeness in FROM_EQUAL_TO_UNLIKE {
            pass(Link::Uetr, likeness, Conflict::Refused);
        }
        for likeness in FROM_EQUAL_TO_UNLIKE {
            for link in [Link::BothIds, Link::TransactionId, Link::EndToEndId, Link::Key, Link::Place]
                .into_iter()
                .chain((0..4).map(Link::Other))
                .chain([Link::PostKey, Link::PostPlace, Link::HoldKey])
            {
                pass(link, likeness, Conflict::Refused);
            }
        }
        for link in [Link::TransactionId, Link::EndToEndId, Link::Nothing, Link::UnnamedPost] {
            pass(link, EQUAL, Conflict::Allowed);
        }
        pairs
    }

    fn pass(&mut self, file: &[Item], journal: &[Item], link: Link, likeness: Likeness, conflict: Conflict) {
        let has_bank = |item: &Item| !likeness.bank || item.other_bank.is_some();
        let is_open = |(item, paired): (&Item, &Option<usize>)| {
            paired.is_none() && has_bank(item) && link.texts(item, Side::File).is_some()
        };
        if !file.iter().zip(&self.of_file).any(is_open) {
            return;
        }
        let stronger = |item| if conflict == Conflict::Allowed { 0 } else { link.stronger(item) };
        let key = |item, side| {
            let texts = link.texts(item, side).filter(|_| has_bank(item))?;
            let bank = likeness.bank.then_some(item.other_bank);
            // References come again on other dates. So an item outside of the period must at least have the amount.
            let amount = likeness.amount.then_some((item.currency.code, item.amount));
            let date = item.date.filter(|_| likeness.date);
            (likeness.amount || !item.is_outside).then_some((item.direction, texts, amount, date, bank))
        };
        let key_at = |at: usize| {
            let item = &journal[at];
            Some((key(item, Side::Journal)?, stronger(item), item.is_outside))
        };
        let unpaired = (0..journal.len()).filter(|at| !self.is_paired[*at]);
        let mut waiting = Queues::new(RandomState::new(), unpaired, key_at);
        for is_outside in [false, true] {
            let open = file.iter().zip(&mut self.of_file);
            for (item, paired) in
                open.filter(|(item, paired)| paired.is_none() && item.is_outside == is_outside)
            {
                let Some(key) = key(item, Side::File) else { continue };
                let own_bits = stronger(item);
                let kinds =
                    [false, true].into_iter().flat_map(|outside| (0..4).map(move |bits| (bits, outside)));
                *paired = kinds
                    .filter(|(bits, _)| bits & own_bits == 0)
                    .find_map(|(bits, outside)| waiting.pop(&(key, bits, outside)));
                if let Some(at) = *paired {
                    self.is_paired[at] = true;
                }
            }
        }
    }
}

/// A queue of indices for each key. It holds only the keys' hashes, and asks for the key of an index again before it gives that out.
struct Queues<Hasher, KeyAt> {
    hasher: Hasher,
    key_at: KeyAt,
    /// By hash, then index.
    slots: Vec<Slot>,
}

struct Slot {
    hash: u64,
    /// None: it is given out.
    index: Option<usize>,
}

impl<Hasher: BuildHasher, Key: Hash + Eq, KeyAt: Fn(usize) -> Option<Key>> Queues<Hasher, KeyAt> {
    fn new(hasher: Hasher, indices: impl Iterator<Item = usize>, key_at: KeyAt) -> Self {
        let slot = |index| Some(Slot { hash: hasher.hash_one(key_at(index)?), index: Some(index) });
        let mut slots = Vec::with_capacity(indices.size_hint().1.unwrap_or(0));
        slots.extend(indices.filter_map(slot));
        slots.sort_unstable_by_key(|slot| (slot.hash, slot.index));
        Self { hasher, key_at, slots }
    }

    /// Gives out the lowest index with this key.
    fn pop(&mut self, key: &Key) -> Option<usize> {
        let hash = self.hasher.hash_one(key);
        let first = self.slots.partition_point(|slot| (slot.hash, slot.index) <= (hash, None));
        let mut alike = self.slots[first..].iter().take_while(|slot| slot.hash == hash);
        let ahead = alike.position(|slot| slot.index.and_then(&self.key_at).as_ref() == Some(key))?;
        // Other keys with this hash move up, so that the slots stay sorted.
        self.slots[first..=first + ahead].rotate_right(1);
        self.slots[first].index.take()
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasherDefault, Hasher};

    use super::*;

    #[derive(Default)]
    struct Colliding;

    impl Hasher for Colliding {
        fn write(&mut self, _: &[u8]) {}

        fn finish(&self) -> u64 {
            0
        }
    }

    #[test]
    fn keys_with_one_hash_keep_their_own_queues() {
        let keys = [Some('a'), Some('b'), None, Some('a'), Some('b')];
        let mut queues = Queues::new(BuildHasherDefault::<Colliding>::new(), 0..keys.len(), |at| keys[at]);
        let given = ['b', 'c', 'b', 'b', 'a', 'a', 'a'].map(|key| queues.pop(&key));
        assert_eq!(given, [Some(1), None, Some(4), None, Some(0), Some(3), None]);
    }
}
