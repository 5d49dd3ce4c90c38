//! The topology and the access table of a restored cluster, and what they must differ in from the original's.
//!
//! Invariants: the new cluster has a name that the original never had; a restore never leaves a cluster more open than the original was.

use tercet_ledger::access::Table;
use tercet_ledger::ledger::AccessText;
use tercet_proto::topology::{Topology, is_loopback};

use super::error::{AccessNeeded, Unfit};

/// What people have said about the new cluster.
pub struct Successor {
    pub topology: Topology,
    /// The topology's file.
    pub text: String,
    pub access: Option<String>,
}

impl Successor {
    /// Refuses a name that the original has had.
    pub(super) fn ensure_new_name(&self, former: &str) -> Result<(), Unfit> {
        if self.topology.cluster.name != former {
            return Ok(());
        }
        Err(Unfit::NameTaken(former.to_owned()))
    }

    /// Refuses another number of groups than the original's.
    pub(super) fn ensure_groups(&self, groups: usize) -> Result<(), Unfit> {
        let own = self.topology.cluster.groups;
        if own as usize == groups {
            return Ok(());
        }
        Err(Unfit::Groups { new: own, original: groups })
    }

    /// The new cluster's access table, and a note about it. The arguments are the original's table at the cut, and its newest if that
    /// can be read.
    pub(super) fn access(
        &self,
        at_cut: &AccessText,
        newest: Option<&AccessText>,
    ) -> Result<(Option<String>, &'static str), Unfit> {
        let refused = |why| Err(Unfit::Access(why));
        let is_local =
            self.topology.nodes.iter().all(|node| is_loopback(&node.peer) && is_loopback(&node.client));
        let (is_known, newest) = (newest.is_some(), newest.unwrap_or(at_cut));
        match &self.access {
            Some(text) => Ok((Some(text.clone()), "The new cluster has the access table of --access.")),
            None if newest.version == 0 && !is_local && !self.topology.security.insecure => {
                refused(AccessNeeded::ForTls)
            }
            None if newest.version == 0 => Ok((
                None,
                "The new cluster has no access table: with TLS, it refuses every client until `tercet init` applies one, unless it is a trial.",
            )),
            // The older one may admit people who were shut out since, and the newer one may be an intruder's.
            None if !is_known => refused(AccessNeeded::Hidden),
            None if at_cut.toml != newest.toml => refused(AccessNeeded::Changed),
            None => match Table::parse(&newest.toml) {
                Ok(_) => Ok((
                    Some(newest.toml.clone()),
                    "The new cluster keeps the original's access table; --access names another.",
                )),
                Err(why) => refused(AccessNeeded::Refused(why.to_string())),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_never_opens_a_cluster_up() {
        let table = |who: &str, version| AccessText {
            version,
            toml: format!(
                "[[grants]]\nwho = \"human/{who}.*\"\nroles = [\"security-admin\"]\n[[grants]]\nwho = \"human/ops.*\"\nroles = [\"operator\"]\n"
            ),
        };
        let (none, old, new) = (AccessText::default(), table("old", 5), table("new", 9));
        let local = Topology::default_on(7_000).expect("a topology");
        let mut remote = local.clone();
        remote.nodes[0].client = "a1.example:7201".into();
        let chosen = |topology: &Topology, given: Option<&str>, at_cut, newest| {
            let successor = Successor {
                topology: topology.clone(),
                text: String::new(),
                access: given.map(String::from),
            };
            successor.access(at_cut, Some(newest)).map(|(text, _)| text).map_err(drop)
        };
        assert_eq!(chosen(&local, None, &none, &none), Ok(None));
        assert_eq!(chosen(&remote, None, &none, &none), Err(()));
        assert_eq!(chosen(&remote, None, &old, &old), Ok(Some(old.toml.clone())));
        assert_eq!(chosen(&local, None, &none, &new), Err(()));
        assert_eq!(chosen(&local, None, &old, &new), Err(()));
        assert_eq!(chosen(&remote, Some("given"), &old, &new), Ok(Some("given".into())));
    }
}
