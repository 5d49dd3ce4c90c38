//! The topology and the access table of a restored cluster, and what they must differ in from the original's.
//!
//! Invariants: the new cluster has a name that the original never had; a restore never leaves a cluster more open than the original was.

use std::path::Path;

use tercet_base::input;
use tercet_ledger::access::Table;
use tercet_ledger::ledger::AccessText;
use tercet_proto::topology::{Topology, TopologyError, is_loopback};

use crate::common::exit::Failure;

/// What people have said about the new cluster.
pub(super) struct Successor {
    pub(super) topology: Topology,
    /// The topology's file.
    pub(super) text: String,
    pub(super) access: Option<String>,
}

impl Successor {
    /// Reads and checks the files.
    pub(super) fn load(topology: &Path, access: Option<&Path>) -> Result<Self, Failure> {
        let text = input::read_text(topology, input::SMALL)
            .map_err(|source| TopologyError::Read { path: topology.into(), source })?;
        let table = |path: &Path| {
            let text =
                input::read_text(path, input::SMALL).map_err(|error| Failure::unreadable(path, &error))?;
            Table::parse(&text)
                .map_err(|why| Failure::input(format!("--access: {}: {why}", path.display())))?;
            Ok::<_, Failure>(text)
        };
        Ok(Self { topology: Topology::parse(&text)?, text, access: access.map(table).transpose()? })
    }

    /// Refuses a name that the original has had.
    pub(super) fn ensure_new_name(&self, former: &str) -> Result<(), Failure> {
        if self.topology.cluster.name != former {
            return Ok(());
        }
        Err(Failure::input(format!(
            "--topology: the cluster in the backup has had the name {former:?}, too. Give the restored one a new name in [cluster], so that \
             nodes and certificates of the two never mix"
        )))
    }

    /// Refuses another number of groups than the original's.
    pub(super) fn ensure_groups(&self, groups: usize) -> Result<(), Failure> {
        let own = self.topology.cluster.groups;
        if own as usize == groups {
            return Ok(());
        }
        Err(Failure::input(format!(
            "--topology: it has groups = {own}, and the cluster in the backup has groups = {groups}; they must be equal"
        )))
    }

    /// The new cluster's access table, and a note about it. The arguments are the original's table at the cut, and its newest if that
    /// can be read.
    pub(super) fn access(
        &self,
        at_cut: &AccessText,
        newest: Option<&AccessText>,
    ) -> Result<(Option<String>, &'static str), Failure> {
        let refused = |why: String| {
            Err(Failure::input(format!("{why}: name the new cluster's access table with --access FILE")))
        };
        let is_local =
            self.topology.nodes.iter().all(|node| is_loopback(&node.peer) && is_loopback(&node.client));
        let (is_known, newest) = (newest.is_some(), newest.unwrap_or(at_cut));
        match &self.access {
            Some(text) => Ok((Some(text.clone()), "The new cluster has the access table of --access.")),
            None if newest.version == 0 && !is_local && !self.topology.security.insecure => refused(
                "this topology needs TLS, and without a table no client certificate may do anything".into(),
            ),
            None if newest.version == 0 => Ok((
                None,
                "The new cluster has no access table: with TLS, it refuses every client until `tercet init` applies one, unless it is a trial.",
            )),
            // The older one may admit people who were shut out since, and the newer one may be an intruder's.
            None if !is_known => {
                refused("damage hides whether the original's access table was changed after the cut".into())
            }
            None if at_cut.toml != newest.toml => {
                refused("the original's access table was changed after the cut".into())
            }
            None => match Table::parse(&newest.toml) {
                Ok(_) => Ok((
                    Some(newest.toml.clone()),
                    "The new cluster keeps the original's access table; --access names another.",
                )),
                Err(why) => refused(format!("this version refuses the original's access table ({why})")),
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
