//! The names by which a journal finds something: keys, accounts and participants, and where an entry has them.
//!
//! Invariant: a message and its encoding have the same names.

use tercet_proto::canonical::{BodyView, EntryView};
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;

/// What a name names. Names of different kinds never look alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum NameKind {
    /// An entry.
    Key,
    /// An account.
    Account,
    /// A participant.
    Participant,
}

/// Where an entry has a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Name {
    /// Its key.
    Key,
    /// The account of the posting with this number.
    Posting(usize),
    /// The key in its link.
    Link,
    /// The account of its rule.
    Account,
    /// The participant of its rule.
    Participant,
}

impl Name {
    /// What it names.
    #[must_use]
    pub const fn kind(self) -> NameKind {
        match self {
            Self::Key | Self::Link => NameKind::Key,
            Self::Posting(_) | Self::Account => NameKind::Account,
            Self::Participant => NameKind::Participant,
        }
    }

    /// The path of its field in the entry.
    #[must_use]
    pub fn field(self) -> String {
        match self {
            Self::Key => "key".into(),
            Self::Posting(at) => format!("postings[{at}].account"),
            Self::Link => "link.key".into(),
            Self::Account => "account.account".into(),
            Self::Participant => "account.participant".into(),
        }
    }
}

fn names<'e>(
    key: &'e str,
    postings: impl Iterator<Item = &'e str>,
    link: Option<&'e str>,
    rule: Option<(&'e str, &'e str)>,
) -> impl Iterator<Item = (Name, &'e str)> {
    let participant = rule.map(|(_, participant)| participant).filter(|participant| !participant.is_empty());
    std::iter::once((Name::Key, key))
        .chain(postings.enumerate().map(|(at, account)| (Name::Posting(at), account)))
        .chain(link.map(|key| (Name::Link, key)))
        .chain(rule.map(|(account, _)| (Name::Account, account)))
        .chain(participant.map(|participant| (Name::Participant, participant)))
}

/// The names of an entry. Its references are none: they are only stored.
pub fn names_of(entry: &v1::Entry) -> impl Iterator<Item = (Name, &str)> {
    let rule = match &entry.body {
        Some(Body::Account(rule)) => Some((rule.account.as_str(), rule.participant.as_str())),
        _ => None,
    };
    let postings = entry.postings.iter().map(|posting| posting.account.as_str());
    names(&entry.key, postings, entry.link.as_ref().map(|link| link.key.as_str()), rule)
}

/// [`names_of`] an encoded entry.
pub(crate) fn names_in<'e>(entry: &EntryView<'e>) -> impl Iterator<Item = (Name, &'e str)> + use<'e> {
    let extras = entry.extras();
    let rule = match extras.body {
        Some(BodyView::Account(rule)) => Some((rule.account, rule.participant)),
        _ => None,
    };
    names(
        entry.key(),
        entry.postings().map(|posting| posting.account),
        extras.link.map(|link| link.key),
        rule,
    )
}
