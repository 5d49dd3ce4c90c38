//! Finds the names in an access table that match nothing, and decides which of them refuse the table. Pure.
//!
//! A journal is granted before it is created, so its unmatched name is only a warning, unless there is evidence of a mistake that concerns a
//! production journal. A denial that denies nobody leaves a key working, so it is refused unless it is evidently about other journals.
//!
//! Invariants: nothing is refused without a production journal; no name of the table in force is refused; no denial is refused that a grant
//! of either table matches, unless only a pattern does so and it looks like another holder.

use std::collections::BTreeSet;

use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::text::quote;
use tercet_proto::tls::Who;

use super::{Grant, Pattern, Table};
use crate::likeness::Skeleton;

/// Begins a line that confirms one name. It is a comment, so that every version reads the table and approvers sign it.
const INTENDED: &str = "# intended:";

/// A journal of the cluster.
#[derive(Debug)]
pub struct KnownJournal {
    /// Its name.
    pub name: String,
    /// Whether it is a production journal.
    pub is_production: bool,
}

/// The journals and nodes that a table can name.
#[derive(Debug)]
pub struct Inventory {
    /// The journals of all groups.
    pub journals: Vec<KnownJournal>,
    /// The node ids of the topology.
    pub nodes: BTreeSet<u64>,
}

/// A name that matches nothing.
#[derive(Debug)]
pub struct Unmatched {
    /// The table's item, such as `grants[2]`.
    place: String,
    name: String,
    fault: &'static str,
    likely: Option<String>,
    /// The production journal for which the table is refused.
    endangers: Option<String>,
}

impl Unmatched {
    /// Says where the name stands, and which one is likely meant.
    #[must_use]
    pub fn warning(&self) -> String {
        let hint = self.likely.as_deref().map(|likely| format!("; is {} meant?", quote(likely)));
        format!("{}: {} {}{}", self.place, quote(&self.name), self.fault, hint.unwrap_or_default())
    }

    /// Says why the table is refused, and what to do. None: the warning is enough.
    #[must_use]
    pub fn refusal(&self) -> Option<String> {
        let journal = quote(self.endangers.as_deref()?);
        let advice = format!("correct the name, or confirm it with a line `{INTENDED} NAME` in the table");
        Some(format!("{} (this concerns the production journal {journal}: {advice})", self.warning()))
    }
}

/// Finds the unmatched names of `table`, whose text is `toml`. Without an inventory, journals and nodes are not checked.
#[must_use]
pub fn find(toml: &str, table: &Table, in_force: &Table, inventory: Option<&Inventory>) -> Vec<Unmatched> {
    let journals = inventory
        .into_iter()
        .flat_map(|inventory| &inventory.journals)
        .filter(|journal| !journal.name.starts_with(RESERVED_JOURNAL_PREFIX))
        .map(|journal| (journal, Skeleton::new(&journal.name)))
        .collect();
    let review = Review { table, in_force, journals };
    let mut found = Vec::new();
    for (at, grant) in table.grants.iter().enumerate() {
        let place = format!("grants[{at}]");
        found.extend(review.check_holder(&place, &grant.who));
        found.extend(grant.person.as_deref().and_then(|person| review.check_person(&place, person)));
        if inventory.is_some() {
            found.extend(grant.journals.iter().filter_map(|name| review.check_journal(&place, grant, name)));
        }
    }
    for (at, denied) in table.denied.iter().enumerate() {
        let place = format!("denied[{at}]");
        found.extend(match denied.who.parse::<Who>() {
            Ok(Who::Node(id)) => {
                inventory.is_some_and(|inventory| !inventory.nodes.contains(&id)).then(|| Unmatched {
                    endangers: review.endangered_by_denial(&denied.who, &[]),
                    ..warning(&place, &denied.who, "is no node of the topology", None)
                })
            }
            _ => review.check_denial(&place, &denied.who),
        });
    }
    let intended: BTreeSet<&str> = toml
        .lines()
        .filter_map(|line| line.split_once(INTENDED))
        .map(|(_, name)| name.trim().trim_matches('"'))
        .collect();
    found.retain(|one| !intended.contains(one.name.as_str()));
    found
}

fn warning(place: &str, name: &str, fault: &'static str, likely: Option<String>) -> Unmatched {
    Unmatched { place: place.to_owned(), name: name.to_owned(), fault, likely, endangers: None }
}

fn written(pattern: &Pattern) -> String {
    format!("{}{}", pattern.text, if pattern.is_beginning { "*" } else { "" })
}

fn covers(grant: &Grant, journal: &KnownJournal) -> bool {
    grant.journals.iter().any(|pattern| pattern.matches(&journal.name))
}

/// Whether a table grants a journal to everybody whom `who` matches.
fn is_granted(table: &Table, who: &Pattern, journal: &KnownJournal) -> bool {
    table.grants.iter().any(|grant| grant.who.includes(who) && covers(grant, journal))
}

/// The number of typing errors that keep a name from matching a grant. `svc/` for `human/` counts as one.
fn distance_to(grant: &Grant, name: &str) -> Option<usize> {
    let (granted_kind, granted) = grant.who.text.split_once('/')?;
    let (kind, name) = name.split_once('/').unwrap_or(("", name));
    let distance = Skeleton::new(granted).distance(&Skeleton::new(name), grant.who.is_beginning)?;
    Some(distance + usize::from(kind != granted_kind))
}

fn likely_holder<'a>(grants: impl Iterator<Item = &'a Grant>, name: &str) -> Option<String> {
    let near = grants.filter_map(|grant| Some((distance_to(grant, name)?, &grant.who)));
    near.min().map(|(_, who)| written(who))
}

struct Review<'a> {
    table: &'a Table,
    in_force: &'a Table,
    /// The journals that a grant can match.
    journals: Vec<(&'a KnownJournal, Skeleton)>,
}

impl Review<'_> {
    /// The name of the first production journal that meets a condition.
    fn production_journal(&self, is_meant: impl Fn(&KnownJournal) -> bool) -> Option<String> {
        let found = self.journals.iter().find(|(journal, _)| journal.is_production && is_meant(journal));
        found.map(|(journal, _)| journal.name.clone())
    }

    fn check_journal(&self, place: &str, grant: &Grant, pattern: &Pattern) -> Option<Unmatched> {
        let name = written(pattern);
        if name == "*" || self.journals.iter().any(|(journal, _)| pattern.matches(&journal.name)) {
            return None;
        }
        let typed = Skeleton::new(&pattern.text);
        let likely = self
            .journals
            .iter()
            .filter_map(|(journal, skeleton)| {
                Some((typed.distance(skeleton, pattern.is_beginning)?, *journal))
            })
            .min_by_key(|(distance, journal)| (*distance, covers(grant, journal), !journal.is_production))
            .map(|(_, journal)| journal.name.clone());
        let is_new = !self.in_force.grants.iter().any(|old| old.journals.contains(pattern));
        let endangers = self.production_journal(|journal| {
            let is_missed = likely.as_ref() == Some(&journal.name) && !covers(grant, journal);
            let is_lost = is_granted(self.in_force, &grant.who, journal)
                && !is_granted(self.table, &grant.who, journal);
            is_new && (is_missed || is_lost)
        });
        Some(Unmatched { endangers, ..warning(place, &name, "matches no journal", likely) })
    }

    /// The production journal that stays open to a key if a new denial misses it. `meant` has the grants of the likely holders. Without
    /// any, it may be about every journal.
    fn endangered_by_denial(&self, name: &str, meant: &[&Grant]) -> Option<String> {
        let is_new = self.in_force.denied.iter().all(|old| old.who != name);
        self.production_journal(|journal| {
            let concerns = |grant: &&Grant| {
                covers(grant, journal) || grant.roles.iter().any(|role| !role.has_journals())
            };
            is_new && (meant.is_empty() || meant.iter().any(concerns))
        })
    }

    fn check_denial(&self, place: &str, name: &str) -> Option<Unmatched> {
        let grants = &self.table.grants;
        let mut meant: Vec<&Grant> = grants
            .iter()
            .filter(|grant| !grant.who.matches(name) && distance_to(grant, name).is_some())
            .collect();
        let mut fault = "matches nobody who has a grant";
        if grants.iter().chain(&self.in_force.grants).any(|grant| grant.who.matches(name)) {
            // A wide pattern such as `svc/*` matches mistyped names, too.
            meant.retain(|grant| distance_to(grant, name) == Some(0));
            if meant.is_empty() {
                return None;
            }
            fault = "looks like a name that it does not deny";
        }
        let is_named =
            grants.iter().chain(&self.in_force.grants).any(|it| !it.who.is_beginning && it.who.matches(name));
        let endangers = self.endangered_by_denial(name, &meant).filter(|_| !is_named);
        Some(Unmatched { endangers, ..warning(place, name, fault, likely_holder(meant.into_iter(), name)) })
    }

    /// Nodes do not know which certificates exist, so a new holder is compared with those that lose their grants. Either may be the wrong one.
    fn check_holder(&self, place: &str, who: &Pattern) -> Option<Unmatched> {
        if self.in_force.grants.iter().any(|old| old.who.includes(who)) {
            return None;
        }
        let dropped = self
            .in_force
            .grants
            .iter()
            .filter(|old| !self.table.grants.iter().any(|new| new.who.includes(&old.who)));
        let likely = likely_holder(dropped, &who.text)?;
        Some(warning(place, &written(who), "replaces a similar name, which loses its grants", Some(likely)))
    }

    fn check_person(&self, place: &str, person: &str) -> Option<Unmatched> {
        let grants = &self.table.grants;
        let is_shared = grants.iter().filter(|grant| grant.person.as_deref() == Some(person)).count() > 1;
        if is_shared || grants.iter().any(|grant| grant.who.matches(person)) {
            return None;
        }
        let others = grants.iter().filter(|grant| grant.person.as_deref() != Some(person));
        Some(warning(place, person, "is the person of no other grant", likely_holder(others, person)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(who: &str, journals: &[&str]) -> String {
        format!("[[grants]]\nwho = '{who}'\nroles = ['writer']\njournals = {journals:?}\n")
    }

    fn review(in_force: &str, toml: &str, has_production: bool) -> Vec<Unmatched> {
        let journals = ["_audit", "interbank", "rehearsal"].map(|name| KnownJournal {
            name: name.into(),
            is_production: has_production && name == "interbank",
        });
        let inventory = Inventory { journals: journals.into(), nodes: (1..=5).collect() };
        find(
            toml,
            &Table::read(toml).expect("a table"),
            &Table::read(in_force).expect("a table"),
            Some(&inventory),
        )
    }

    #[test]
    fn only_a_new_mistake_about_a_production_journal_refuses_a_table() {
        let in_force = [
            grant("svc/gateway-*", &["interbank"]),
            grant("svc/bank-1", &["interbank"]),
            grant("svc/tester", &["rehearsal"]),
            "[[grants]]\nwho = 'human/li.wei'\nroles = ['operator']\n".to_owned(),
        ]
        .concat();
        let denying = |who: &str| format!("{in_force}[[denied]]\nwho = '{who}'\n");
        let warned = |likely: &'static str| Some((likely, false));
        let refused = |likely: &'static str| Some((likely, true));
        let rows = [
            (grant("svc/new", &["*", "inter*", "rehearsal"]), None),
            (grant("svc/new", &["Interbank"]), refused("interbank")),
            (grant("svc/new", &["interbank "]), refused("interbank")),
            (grant("svc/new", &["interbnak"]), refused("interbank")),
            (grant("svc/new", &["Inter*"]), refused("interbank")),
            (grant("svc/new", &["Rehearsal"]), warned("rehearsal")),
            (grant("svc/new", &["drill_probe"]), warned("")),
            (grant("svc/new", &["_audit"]), warned("")),
            (grant("svc/new", &["interbank", "interbank2"]), warned("interbank")),
            (grant("svc/new", &["interbank2"]) + "# intended: interbank2", None),
            (grant("svc/new", &["interbank2"]) + "# intended: interbank3", refused("interbank")),
            (grant("svc/gateway-*", &["payments"]), refused("")),
            (grant("svc/Gateway-*", &["interbank"]), warned("svc/gateway-*")),
            (denying("svc/gateway-1"), None),
            (denying("svc/Gateway-1"), refused("svc/gateway-*")),
            (denying("svc/bank-l"), refused("svc/bank-1")),
            (denying("human/li_wei"), refused("human/li.wei")),
            (denying("svc/Tester"), warned("svc/tester")),
            (denying("svc/testre"), warned("svc/tester")),
            (denying("svc/gatewya-1"), refused("svc/gateway-*")),
            (denying("svc/bank-2"), refused("svc/bank-1")),
            (denying("human/bank-1"), refused("svc/bank-1")),
            (denying("svc/retired"), refused("")),
            (denying("svc/retired") + "# intended: svc/retired", None),
            ([denying("svc/Bank-1"), grant("svc/*", &["rehearsal"])].concat(), refused("svc/bank-1")),
            ([denying("svc/Bank-1"), grant("svc/Bank-1", &["rehearsal"])].concat(), warned("svc/bank-1")),
            ("[[denied]]\nwho = 'svc/bank-1'".to_owned(), None),
            (denying("node/5"), None),
            (denying("node/6"), refused("")),
            (format!("{in_force}{}person = 'human/li.wei'", grant("human/b", &["*"])), None),
            (format!("{in_force}{}person = 'human/liwei'", grant("human/b", &["*"])), warned("human/li.wei")),
        ];
        for (toml, expected) in rows {
            let found = review(&in_force, &toml, true);
            let verdicts: Vec<_> = found
                .iter()
                .map(|one| (one.likely.as_deref().unwrap_or(""), one.refusal().is_some()))
                .collect();
            assert_eq!(verdicts, expected.as_slice(), "{toml}");
            let without_production = review(&in_force, &toml, false);
            assert_eq!(without_production.len(), found.len(), "{toml}");
            let applied_again = review(&toml, &toml, true);
            assert!(
                without_production.iter().chain(&applied_again).all(|one| one.refusal().is_none()),
                "{toml}"
            );
        }
    }
}
