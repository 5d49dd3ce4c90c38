//! Who may do what. Pure.
//!
//! Operators write the access table (`tercet access apply`), and every node follows the one in the log of group 0. As long as there is none,
//! a client's certificate may do nothing, but everything in a trial. With one, whatever it does not grant is refused.
//!
//! ```toml
//! [[grants]]
//! who = "svc/gateway-*"
//! roles = ["reader", "writer"]
//! journals = ["interbank", "clearing-*"]
//! requests_per_second = 2000          # at each node; without it there is no limit
//!
//! [[denied]]                          # whatever else the table says
//! who = "human/li.wei"
//! serial = "0a1b..."                  # only this certificate; without it all of them
//!
//! [approvals]                         # by how many other people; these are the defaults (`crate::approval`)
//! takeover = 2
//! members = 1
//! policy = 1
//! access = 1
//! drills = 1
//! ```
//!
//! Invariants: a table always leaves somebody who may replace it, and enough people for every approval; whoever replaces it can neither append
//! nor audit nor read the log; a name or pattern matches exactly, or by its beginning if it ends with `*`.

pub mod unmatched;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::tls::Who;

/// The most bytes that a table has. With the signatures under it, it fits into an entry of the audit.
pub const TABLE_BYTES_MAX: usize = 32 << 10;

/// What somebody is allowed to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Reads its journals.
    Reader,
    /// Appends to its journals.
    Writer,
    /// Makes its journals, declares their accounts, ends, settles and seals their sessions and dates, amends them, and reads and appends.
    ClearingOperator,
    /// Members, leadership, policies, drills, takeovers.
    Operator,
    /// Replaces the access table.
    SecurityAdmin,
    /// Reads everything, the system's journals included.
    Auditor,
    /// Sees the state of the cluster.
    Monitor,
    /// Reads the whole log, and reports the points of a backup.
    Backup,
    /// Reads its journals, and records how far their deliveries are.
    Deliverer,
}

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Act {
    /// Finds out where the leader is and which services there are: every client does.
    Enter,
    /// Reads a journal.
    Read,
    /// Appends to a journal.
    Append,
    /// Declares accounts, sets their limits, ends sessions and business dates, settles, seals and amends.
    Clear,
    /// Makes a journal.
    Create,
    /// Looks at the cluster's policies and events.
    Observe,
    /// Changes the cluster.
    Operate,
    /// Changes the access table.
    Secure,
    /// Records how far a journal's deliveries are.
    Deliver,
}

impl Role {
    const fn may(self, act: Act) -> bool {
        match act {
            Act::Enter => true,
            Act::Read => {
                matches!(self, Self::Reader | Self::ClearingOperator | Self::Auditor | Self::Deliverer)
            }
            Act::Deliver => matches!(self, Self::Deliverer | Self::ClearingOperator),
            Act::Append => matches!(self, Self::Writer | Self::ClearingOperator),
            Act::Clear | Act::Create => matches!(self, Self::ClearingOperator),
            Act::Observe => !matches!(self, Self::Reader | Self::Writer | Self::Deliverer),
            Act::Operate => matches!(self, Self::Operator),
            Act::Secure => matches!(self, Self::SecurityAdmin),
        }
    }

    /// Whether it is about the journals that a grant names.
    const fn has_journals(self) -> bool {
        matches!(self, Self::Reader | Self::Writer | Self::ClearingOperator | Self::Deliverer)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(from = "String")]
struct Pattern {
    text: String,
    is_beginning: bool,
}

impl From<String> for Pattern {
    fn from(text: String) -> Self {
        match text.strip_suffix('*') {
            Some(beginning) => Self { text: beginning.to_owned(), is_beginning: true },
            None => Self { text, is_beginning: false },
        }
    }
}

impl Denied {
    fn check(&self) -> Result<(), String> {
        self.who.parse::<Who>()?;
        let is_serial = |serial: &String| {
            let plain = plain_serial(serial);
            !plain.is_empty() && plain.bytes().all(|digit| digit.is_ascii_hexdigit())
        };
        match self.serial.as_ref().filter(|serial| !is_serial(serial)) {
            Some(serial) => {
                Err(format!("serial {serial:?} is no certificate's: a serial number has hexadecimal digits"))
            }
            None => Ok(()),
        }
    }
}

/// A serial number as it is compared: other programs write it with capitals and colons.
fn plain_serial(serial: &str) -> String {
    let digits: String = serial.chars().filter(|c| !matches!(c, ':' | ' ')).collect();
    digits.trim_start_matches('0').to_ascii_lowercase()
}

impl Pattern {
    /// Whether everybody whom the other one matches is matched by this one.
    fn includes(&self, other: &Self) -> bool {
        if self.is_beginning { other.text.starts_with(&self.text) } else { self == other }
    }

    fn matches(&self, name: &str) -> bool {
        if self.is_beginning { name.starts_with(&self.text) } else { name == self.text }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Grant {
    who: Pattern,
    roles: BTreeSet<Role>,
    #[serde(default)]
    journals: Vec<Pattern>,
    /// Whose certificates these are, if that is not their name.
    person: Option<String>,
    requests_per_second: Option<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Denied {
    who: String,
    serial: Option<String>,
}

/// How many other people have to approve something, by its kind.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Counts {
    /// A takeover.
    pub takeover: usize,
    /// To remove or replace a member, or to change one with --force.
    pub members: usize,
    /// What class geo does without the remote site.
    pub policy: usize,
    /// The access table.
    pub access: usize,
    /// A drill with real faults.
    pub drills: usize,
}

impl Default for Counts {
    fn default() -> Self {
        Self { takeover: 2, members: 1, policy: 1, access: 1, drills: 1 }
    }
}

/// An access table.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    #[serde(default)]
    grants: Vec<Grant>,
    #[serde(default)]
    denied: Vec<Denied>,
    #[serde(default)]
    approvals: Counts,
}

/// The line that lets a table replace version `follows` even if payments stop. It is a comment, so that every version reads the table and
/// approvers sign it. It names the version, so that it forces no later table.
#[must_use]
pub fn forcing_line(follows: u64) -> String {
    format!("# This table replaces version {follows} even if payments stop.\n")
}

impl Table {
    /// Reads a table that is in force. Its rules were checked when it was applied: a version with stricter ones must not lock everybody out.
    ///
    /// # Errors
    /// This version does not understand it.
    pub fn read(toml: &str) -> Result<Self, String> {
        toml::from_str(toml).map_err(|error| error.to_string())
    }

    /// The certificates that this table denies, and that `other` does not.
    #[must_use]
    pub fn denied_beyond(&self, other: &Self) -> Vec<&str> {
        self.denied
            .iter()
            .filter(|denied| !other.denied.contains(denied))
            .map(|denied| denied.who.as_str())
            .collect()
    }

    /// Reads a table that is to be applied, and checks its rules.
    ///
    /// # Errors
    /// The grant at fault, and what is wrong with it.
    pub fn parse(toml: &str) -> Result<Self, String> {
        if toml.len() > TABLE_BYTES_MAX {
            return Err(format!("it has {} bytes, and may have {TABLE_BYTES_MAX}", toml.len()));
        }
        // Inside a name it would pass, and then match nobody or make a second person.
        if let Some(found) = tercet_proto::text::spelling::odd_character_in_toml(toml) {
            return Err(found);
        }
        let table = Self::read(toml)?;
        for (at, denied) in table.denied.iter().enumerate() {
            denied.check().map_err(|why| format!("denied[{at}]: {why}"))?;
        }
        for (at, grant) in table.grants.iter().enumerate() {
            grant.check().map_err(|why| format!("grants[{at}] ({}): {why}", grant.who.text))?;
        }
        // Whoever a grant is for has the roles of every wider pattern, too.
        let roles_of = |who: &Pattern| {
            let wider = table.grants.iter().filter(|other| other.who.includes(who));
            wider.flat_map(|other| other.roles.iter().copied()).collect::<BTreeSet<Role>>()
        };
        let by_holder: BTreeMap<&Pattern, BTreeSet<Role>> =
            table.grants.iter().map(|grant| (&grant.who, roles_of(&grant.who))).collect();
        let is_secure = |roles: &BTreeSet<Role>| roles.contains(&Role::SecurityAdmin);
        if !by_holder.iter().any(|(who, roles)| is_secure(roles) && !table.shuts_out(who)) {
            return Err("nobody is security-admin: the table could never be replaced".into());
        }
        for (who, roles) in by_holder {
            let alone = [Role::SecurityAdmin, Role::Auditor, Role::Backup];
            let separate = alone.into_iter().chain([Role::Writer, Role::ClearingOperator, Role::Deliverer]);
            let held: Vec<Role> = separate.filter(|role| roles.contains(role)).collect();
            if held.len() > 1 && alone.iter().any(|role| roles.contains(role)) {
                return Err(format!("{} is {held:?}: these belong to different people", who.text));
            }
        }
        table.ensure_approvable()?;
        Ok(table)
    }

    /// Checks that enough people hold the roles that approvals need. Otherwise a lost city could not be taken over, and it would be too late to
    /// change the table.
    fn ensure_approvable(&self) -> Result<(), String> {
        let Counts { takeover, members, policy, access, drills } = self.approvals;
        let needs = [
            ("access", access, Role::SecurityAdmin),
            ("takeover", takeover, Role::Operator),
            ("members", members, Role::Operator),
            ("policy", policy, Role::Operator),
            ("drills", drills, Role::Operator),
        ];
        for (what, count, role) in needs {
            let people = self.grants.iter().filter(|grant| grant.roles.contains(&role));
            // Programs neither ask nor approve.
            let people =
                people.filter(|grant| !grant.who.text.starts_with("svc/") && !self.shuts_out(&grant.who));
            // Nobody knows how many people a pattern stands for.
            let (patterns, names): (Vec<&Grant>, Vec<&Grant>) =
                people.partition(|grant| grant.who.is_beginning);
            let names: BTreeSet<&str> =
                names.iter().map(|grant| self.person_named(&grant.who.text)).collect();
            if count > 0 && patterns.is_empty() && names.len() <= count {
                return Err(format!(
                    "approvals.{what} is {count}: together with who asks that takes {} people who are {}, and there are {} \
                     (lower it in [approvals], or name more people)",
                    count + 1,
                    if role == Role::Operator { "operator" } else { "security-admin" },
                    names.len()
                ));
            }
        }
        Ok(())
    }

    /// Whether all certificates of a holder are denied.
    fn shuts_out(&self, who: &Pattern) -> bool {
        !who.is_beginning
            && self.denied.iter().any(|denied| denied.serial.is_none() && denied.who == who.text)
    }

    /// How many people have to approve what.
    #[must_use]
    pub fn approvals(&self) -> &Counts {
        &self.approvals
    }

    /// The person behind a certificate's name. Names that `person` connects, also by way of others, are one person.
    #[must_use]
    pub fn person(&self, who: &Who) -> String {
        self.person_named(&who.to_string()).to_owned()
    }

    fn person_named<'a>(&'a self, name: &'a str) -> &'a str {
        let aliases =
            || self.grants.iter().filter_map(|grant| Some((&*grant.who.text, grant.person.as_deref()?)));
        let mut names = BTreeSet::from([name]);
        while let Some((alias, person)) =
            aliases().find(|(alias, person)| names.contains(alias) != names.contains(person))
        {
            names.extend([alias, person]);
        }
        names.into_iter().min_by_key(|name| aliases().any(|(alias, _)| alias == *name)).unwrap_or(name)
    }

    /// Whether a certificate is refused, whatever its name is granted.
    #[must_use]
    pub fn denies(&self, who: &Who, serial: &str) -> bool {
        let is_meant = |denied: &Denied| {
            denied.who == who.to_string()
                && denied.serial.as_ref().is_none_or(|only| plain_serial(only) == plain_serial(serial))
        };
        self.denied.iter().any(is_meant)
    }

    /// Whether any certificate of this name is denied.
    #[must_use]
    pub fn denies_some_of(&self, who: &Who) -> bool {
        self.denied.iter().any(|denied| denied.who == who.to_string())
    }

    /// How many requests a caller may send each second. None: there is no limit.
    #[must_use]
    pub fn requests_per_second(&self, who: &Who) -> Option<u32> {
        self.grants_of(who).filter_map(|grant| grant.requests_per_second).max()
    }

    fn grants_of(&self, who: &Who) -> impl Iterator<Item = &Grant> {
        let name = who.to_string();
        self.grants.iter().filter(move |grant| grant.who.matches(&name))
    }

    /// Whether somebody may do this at all; for a journal [`Table::allows_in`] decides.
    #[must_use]
    pub fn allows(&self, who: &Who, act: Act) -> bool {
        self.grants_of(who).any(|grant| grant.roles.iter().any(|role| role.may(act)))
    }

    /// Whether somebody has this very role.
    #[must_use]
    pub fn grants(&self, who: &Who, role: Role) -> bool {
        self.grants_of(who).any(|grant| grant.roles.contains(&role))
    }

    /// Whether any grant names this role.
    #[must_use]
    pub fn names(&self, role: Role) -> bool {
        self.grants.iter().any(|grant| grant.roles.contains(&role))
    }

    /// Whether somebody may do this with a journal.
    #[must_use]
    pub fn allows_in(&self, who: &Who, act: Act, journal: &str) -> bool {
        let is_systems = journal.starts_with(RESERVED_JOURNAL_PREFIX);
        let is_granted = |grant: &Grant, role: &Role| {
            let is_its = || !is_systems && grant.journals.iter().any(|pattern| pattern.matches(journal));
            role.may(act) && (!role.has_journals() || is_its())
        };
        self.grants_of(who).any(|grant| grant.roles.iter().any(|role| is_granted(grant, role)))
    }

    /// Whether `next` refuses anything that this table allows, or asks for more approvals. A grant that is written in another way may count
    /// as taken.
    #[must_use]
    pub fn loses_a_right_in(&self, next: &Self) -> bool {
        let is_kept = |grant: &Grant| {
            next.grants.iter().any(|other| other.who.includes(&grant.who) && other.includes(grant))
        };
        let counts = |table: &Self| {
            let Counts { takeover, members, policy, access, drills } = table.approvals;
            [takeover, members, policy, access, drills]
        };
        // Names that become one person can no longer approve each other's requests.
        let is_new_alias = |grant: &Grant| {
            let is_same = |old: &Grant| (&old.who, &old.person) == (&grant.who, &grant.person);
            grant.person.is_some() && !self.grants.iter().any(is_same)
        };
        !next.denied_beyond(self).is_empty()
            || !self.grants.iter().all(is_kept)
            || next.grants.iter().any(is_new_alias)
            || counts(self).into_iter().zip(counts(next)).any(|(before, after)| after > before)
    }

    /// Whether `next` takes something away from somebody. A grant that is written in another way counts as taken.
    #[must_use]
    pub fn is_narrowed_by(&self, next: &Self, who: &Who) -> bool {
        self.grants_of(who).any(|grant| !next.grants_of(who).any(|other| other.includes(grant)))
    }
}

impl Grant {
    fn check(&self) -> Result<(), String> {
        let who = &self.who;
        let is_name = if who.is_beginning {
            ["svc/", "human/"].iter().any(|kind| who.text.starts_with(kind))
        } else {
            matches!(who.text.parse(), Ok(Who::Service(_) | Who::Human(_)))
        };
        if !is_name {
            return Err("who is svc/NAME or human/NAME, perhaps with a * at its end".into());
        }
        if self.roles.is_empty() {
            return Err("it has no roles".into());
        }
        if self.person.is_some() && who.is_beginning {
            return Err("person is for one name, not for a pattern".into());
        }
        if self.requests_per_second == Some(0) {
            return Err("requests_per_second is 0: leave the grant out".into());
        }
        let needs_journals = self.roles.iter().any(|role| role.has_journals());
        match (needs_journals, self.journals.is_empty()) {
            (true, true) => Err("its roles need journals = [...]; [\"*\"] is every one".into()),
            (false, false) => Err("none of its roles is about journals".into()),
            _ => Ok(()),
        }
    }

    fn includes(&self, other: &Self) -> bool {
        other.roles.is_subset(&self.roles)
            && other.journals.iter().all(|journal| self.journals.contains(journal))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = r#"
        grants = [
            { who = "svc/gateway-*", roles = ["reader", "writer"], journals = ["interbank", "clearing-*"] },
            { who = "human/li.wei", roles = ["operator", "security-admin"] },
            { who = "human/auditor", roles = ["auditor"] },
        ]
        approvals = { takeover = 0, members = 0, policy = 0, access = 0, drills = 0 }
    "#;

    fn who(name: &str) -> Who {
        name.parse().expect("a name")
    }

    #[test]
    fn every_way_to_take_a_right_away_is_noticed() {
        let table = Table::parse(TABLE).expect("valid");
        for (from, to, loses) in [
            ("svc/gateway-*", "svc/*", false),
            (r#"["auditor"]"#, r#"["auditor", "monitor"]"#, false),
            ("svc/gateway-*", "svc/gateway-1", true),
            (r#""reader", "#, "", true),
            (r#""interbank", "#, "", true),
            ("takeover = 0", "takeover = 1", true),
            (r#"["auditor"]"#, r#"["auditor"], person = "human/li.wei""#, true),
            ("approvals =", "denied = [{ who = \"svc/gateway-1\" }]\napprovals =", true),
        ] {
            let next = Table::read(&TABLE.replace(from, to)).expect("a table");
            assert_eq!(table.loses_a_right_in(&next), loses, "{to}");
        }
    }

    #[test]
    fn what_is_not_granted_is_refused() {
        let table = Table::parse(TABLE).expect("valid");
        // who, act, journal, whether it is allowed
        let rows = [
            ("svc/gateway-1", Act::Append, "interbank", true),
            ("svc/gateway-1", Act::Append, "clearing-1", true),
            ("svc/gateway-1", Act::Append, "salaries", false),
            ("svc/gateway-1", Act::Create, "interbank", false),
            ("svc/gateway-1", Act::Read, "_drills", false),
            ("svc/other", Act::Read, "interbank", false),
            ("human/li.wei", Act::Read, "interbank", false),
            ("human/auditor", Act::Read, "interbank", true),
            ("human/auditor", Act::Read, "_drills", true),
            ("human/auditor", Act::Append, "interbank", false),
        ];
        for (name, act, journal, expected) in rows {
            assert_eq!(table.allows_in(&who(name), act, journal), expected, "{name} {act:?} {journal}");
        }
        let rows = [
            ("svc/gateway-1", Act::Enter, true),
            ("svc/gateway-1", Act::Operate, false),
            ("svc/other", Act::Enter, false),
            ("human/li.wei", Act::Operate, true),
            ("human/li.wei", Act::Secure, true),
            ("human/auditor", Act::Observe, true),
            ("human/auditor", Act::Secure, false),
        ];
        for (name, act, expected) in rows {
            assert_eq!(table.allows(&who(name), act), expected, "{name} {act:?}");
        }
    }

    /// Regression: with the documented table nobody could make a journal or end a business day, and no operator could run a drill.
    #[test]
    fn the_documented_table_lets_everybody_do_their_work() {
        let mut blocks = include_str!("../../../docs/operate/security.md").split("```");
        let example = blocks.find_map(|block| block.strip_prefix("toml\n# access.toml\n")).expect("a table");
        let table = Table::parse(example).expect("valid");
        for (name, act, journal) in [
            ("svc/gateway-1", Act::Append, "interbank"),
            ("human/clearing.chen", Act::Create, "clearing-1"),
            ("human/clearing.chen", Act::Clear, "interbank"),
            ("human/ops.li.wei", Act::Create, "drill_probe"),
            ("human/auditor", Act::Read, "_audit"),
        ] {
            assert!(table.allows_in(&who(name), act, journal), "{name} {act:?} {journal}");
        }
        assert!(table.allows(&who("human/ops.li.wei"), Act::Operate));
        assert!(table.allows(&who("human/sec.sun"), Act::Secure));
    }

    #[test]
    fn a_table_that_would_be_a_mistake_is_refused() {
        let admin = r#"{ who = "human/*", roles = ["security-admin"] }"#;
        let rows = [
            ("grants = []".into(), "nobody is security-admin"),
            (
                format!("grants = [{admin}, {{ who = \"human/*\", roles = [\"auditor\"] }}]"),
                "different people",
            ),
            (
                format!(
                    "grants = [{admin}, {{ who = \"human/*\", roles = [\"writer\"], journals = [\"j\"] }}]"
                ),
                "different people",
            ),
            (
                format!("grants = [{admin}, {{ who = \"node/1\", roles = [\"monitor\"] }}]"),
                "grants[1] (node/1)",
            ),
            (format!("grants = [{admin}, {{ who = \"svc/a\", roles = [\"reader\"] }}]"), "need journals"),
            (format!("grants = [{admin}, {{ who = \"svc/a\", roles = [\"king\"] }}]"), "unknown variant"),
            (format!("grants = [{admin}]\ncolour = 1"), "unknown field"),
            (
                format!("grants = [{admin}, {{ who = \"human/sun\", roles = [\"auditor\"] }}]"),
                "different people",
            ),
            (
                format!("grants = [{admin}, {{ who = \"human/b*\", roles = [\"monitor\"], person = \"b\" }}]"),
                "not for a pattern",
            ),
            ("grants = [{ who = \"svc/a\", roles = [\"security-admin\"] }]".into(), "approvals.access is 1"),
            (
                format!("grants = [{admin}]\ndenied = [{{ who = \"svc/a\", serial = \"0a1b...\" }}]"),
                "is no certificate's",
            ),
            (format!("grants = [{admin}]\ndenied = [{{ who = \"li.wei\" }}]"), "denied[0]"),
            (
                "grants = [{ who = \"human/a\", roles = [\"security-admin\"] }]\ndenied = [{ who = \"human/a\" }]".into(),
                "nobody is security-admin",
            ),
            (
                "grants = [{ who = \"human/a\", roles = [\"security-admin\"] }]".into(),
                "approvals.access is 1: together with who asks that takes 2 people",
            ),
            (
                format!("grants = [{admin}, {{ who = \"human/b\", roles = [\"operator\"] }}]"),
                "approvals.takeover is 2",
            ),
        ];
        for (toml, why) in rows {
            let said = Table::parse(&toml).expect_err(&toml);
            assert!(said.contains(why), "{toml}: {said}");
        }
    }

    #[test]
    fn a_certificate_can_be_denied_alone() {
        let denied = "denied = [{ who = \"human/auditor\", serial = \"0A:0F\" }, { who = \"node/4\" }]";
        let table = Table::parse(&format!("{TABLE}\n{denied}")).expect("valid");
        let denies = |name: &str, serial| table.denies(&who(name), serial);
        assert!(denies("human/auditor", "0a0f") && denies("node/4", "0b") && denies("node/4", "0c"));
        assert!(!denies("human/auditor", "0b") && !denies("node/1", "0b"));
    }

    #[test]
    fn only_whoever_loses_something_has_to_go() {
        let (before, gateway) = (Table::parse(TABLE).expect("valid"), who("svc/gateway-1"));
        let after = |text: &str, other: &str| Table::parse(&TABLE.replace(text, other)).expect("valid");
        assert!(before.is_narrowed_by(&after("\"writer\"]", "]"), &gateway));
        assert!(before.is_narrowed_by(&after("gateway-*", "gateway-2"), &gateway));
        assert!(!before.is_narrowed_by(&after("\"interbank\"", "\"interbank\", \"more\""), &gateway));
        assert!(!before.is_narrowed_by(&after("human/auditor", "human/other"), &gateway));
    }

    fn table(grants: &str) -> Table {
        Table::read(&format!("grants = [{grants}]")).expect("a table")
    }

    #[test]
    fn each_role_may_do_exactly_this() {
        use Act::{Append, Clear, Create, Deliver, Enter, Observe, Operate, Read, Secure};
        let rows: [(&str, &[Act]); 9] = [
            ("reader", &[Enter, Read]),
            ("writer", &[Enter, Append]),
            ("clearing-operator", &[Enter, Read, Append, Clear, Create, Observe, Deliver]),
            ("deliverer", &[Enter, Read, Deliver]),
            ("operator", &[Enter, Observe, Operate]),
            ("security-admin", &[Enter, Observe, Secure]),
            ("auditor", &[Enter, Read, Observe]),
            ("monitor", &[Enter, Observe]),
            ("backup", &[Enter, Observe]),
        ];
        for (role, expected) in rows {
            let table = table(&format!(r#"{{ who = "svc/a", roles = ["{role}"], journals = ["j"] }}"#));
            let mut acts = vec![Enter, Read, Append, Clear, Create, Observe, Operate, Secure, Deliver];
            acts.retain(|act| table.allows(&who("svc/a"), *act));
            assert_eq!(acts, expected, "{role}");
            let backs_up = (table.grants(&who("svc/a"), Role::Backup), table.names(Role::Backup));
            assert_eq!(backs_up, (role == "backup", role == "backup"), "{role}");
            assert!(!table.grants(&who("svc/b"), Role::Backup));
        }
    }

    #[test]
    fn a_role_holds_only_for_the_names_and_journals_of_its_own_grant() {
        let table = table(
            r#"{ who = "svc/a", roles = ["reader"], journals = ["*"] },
               { who = "svc/a", roles = ["writer"], journals = ["j"] },
               { who = "svc/b*", roles = ["clearing-operator"], journals = ["k*"] }"#,
        );
        for (name, act, journal, expected) in [
            ("svc/a", Act::Read, "any", true),
            ("svc/a", Act::Read, "_audit", false),
            ("svc/a", Act::Append, "j", true),
            ("svc/a", Act::Append, "j2", false),
            ("svc/a2", Act::Read, "j", false),
            ("human/a", Act::Read, "j", false),
            ("svc/b2", Act::Clear, "k2", true),
            ("svc/b2", Act::Clear, "jk", false),
        ] {
            assert_eq!(table.allows_in(&who(name), act, journal), expected, "{name} {act:?} {journal}");
        }
    }

    #[test]
    fn duties_are_kept_apart_in_every_pair() {
        for (one, other, is_allowed) in [
            ("security-admin", "clearing-operator", false),
            ("auditor", "writer", false),
            ("auditor", "clearing-operator", false),
            ("writer", "clearing-operator", true),
            ("auditor", "reader", true),
            ("backup", "writer", false),
            ("backup", "clearing-operator", false),
            ("backup", "reader", true),
        ] {
            let grant = format!(r#"{{ who = "svc/a", roles = ["{one}", "{other}"], journals = ["j"] }},"#);
            let parsed = Table::parse(&TABLE.replace("grants = [", &format!("grants = [{grant}")));
            assert_eq!(
                parsed.err().map(|why| why.contains("different people")),
                (!is_allowed).then_some(true),
                "{one} {other}"
            );
        }
    }

    #[test]
    fn a_grant_that_says_nothing_is_refused() {
        for (grant, said) in [
            (r#"{ who = "svc/a", roles = [] },"#, "no roles"),
            (r#"{ who = "*", roles = ["monitor"] },"#, "who is svc/NAME"),
            (r#"{ who = "svc/a", roles = ["monitor"], journals = ["j"] },"#, "is about journals"),
            (r#"{ who = "svc/a", roles = ["monitor"], requests_per_second = 0 },"#, "is 0"),
            (&format!("#{}\n", " ".repeat(TABLE_BYTES_MAX)), "bytes"),
        ] {
            let why =
                Table::parse(&TABLE.replace("grants = [", &format!("grants = [{grant}"))).expect_err(said);
            assert!(why.contains(said), "{why}");
        }
    }

    #[test]
    fn only_people_who_can_sign_count_towards_the_approvals_of_a_table() {
        let second = r#"{ who = "human/b", roles = ["operator"] }"#;
        for what in ["takeover", "members", "policy", "drills"] {
            for (more, denied, is_enough) in [
                (second, "", true),
                (second, r#"{ who = "human/b", serial = "0a" }"#, true),
                (second, r#"{ who = "human/b" }"#, false),
                (r#"{ who = "svc/b", roles = ["operator"] }"#, "", false),
                (r#"{ who = "human/b", roles = ["monitor"] }"#, "", false),
                (r#"{ who = "human/b", roles = ["operator"], person = "human/li.wei" }"#, "", false),
                (
                    &format!(
                        r#"{second}, {{ who = "human/b", roles = ["monitor"], person = "human/li.wei" }}"#
                    ),
                    "",
                    false,
                ),
            ] {
                let toml = TABLE.replace("grants = [", &format!("denied = [{denied}]\ngrants = [{more},"));
                let parsed = Table::parse(&toml.replace(&format!("{what} = 0"), &format!("{what} = 1")));
                assert_eq!(parsed.is_ok(), is_enough, "{what}, {more}, {denied}: {parsed:?}");
            }
        }
    }

    #[test]
    fn the_highest_limit_of_a_callers_grants_holds() {
        let table = table(
            r#"{ who = "svc/a*", roles = ["monitor"], requests_per_second = 5 },
               { who = "svc/a1", roles = ["monitor"], requests_per_second = 9 }"#,
        );
        let limits = ["svc/a1", "svc/a2", "svc/b"].map(|name| table.requests_per_second(&who(name)));
        assert_eq!(limits, [Some(9), Some(5), None]);
    }

    #[test]
    fn who_loses_a_journal_has_to_go() {
        let after = Table::parse(&TABLE.replace("\"interbank\", ", "")).expect("valid");
        assert!(Table::parse(TABLE).expect("valid").is_narrowed_by(&after, &who("svc/gateway-1")));
    }
}
