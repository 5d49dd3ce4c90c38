//! The part of a topology that must be equal on all nodes of a cluster, with its encoding. The cluster keeps a copy of it in its
//! log.
//!
//! It excludes the settings of single nodes: addresses, `[storage]`, `[limits]`, `[drills]` and `[security]`.
//!
//! Invariants: equal content has equal bytes, whatever the order in the file; [`Agreed::decode`] accepts only bytes that
//! [`Agreed::encode`] can produce, and every reference in it is valid; decoding never panics.
//!
//! ```text
//! version u8 (1), cluster name text8, groups u32
//! heartbeat_ms u64, election_min_ms u64, election_max_ms u64, leader_steady_ms u64
//! geo regime u8 (0 required, 1 adaptive), degrade_after_ms u64, budget: entries u64, seconds u64,
//!                currencies u16 count, each: code 3 bytes, amount u64
//! sites   u16 count, each: name text8                                                    by name
//! zones   u16 count, each: name text8, site text8, leader_preference u32                 by name
//! rtts    u16 count, each: zone text8, zone text8 (the greater name), microseconds u64   by names
//! groups  u16 count, each: id u32, zones u16 count, each: name text8                     by id
//! nodes   u16 count, each: id u64, name text8, zone text8, role u8                       by id
//! role    0 voter, 1 learner, 2 former voter
//! ```

use std::collections::BTreeMap;

use super::{
    DegradedBudget, Durability, GeoRegime, GroupSettings, Node, Role, Site, Timing, TimingSettings, Topology,
    Zone,
};
use crate::canonical::{CanonicalError, Hash, Reader, sha256};

const VERSION: u8 = 1;

/// The part of a topology that must be equal on all nodes; see the module's description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agreed {
    /// The cluster's name.
    pub name: String,
    /// Number of groups.
    pub groups: u32,
    /// The timing from the file, or derived from its round trips.
    pub timing: Timing,
    /// How long a node must have been steady before leadership moves to it.
    pub leader_steady_ms: u64,
    /// What class `geo` does without the remote site.
    pub durability: Durability,
    /// Names of the sites.
    pub sites: Vec<String>,
    /// The zones.
    pub zones: Vec<Zone>,
    /// Round trips in microseconds, by pair of zones.
    pub rtt_us: BTreeMap<(String, String), u64>,
    /// Groups that deviate from the zones' own order of preference.
    pub preferences: Vec<GroupSettings>,
    /// The nodes.
    pub nodes: Vec<AgreedNode>,
}

/// A node without its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgreedNode {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its zone.
    pub zone: String,
    /// Whether it is meant to vote, also while it is being replaced or after a takeover. At level 1: its role when the cluster began.
    pub role: Role,
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the validator bounds round trips to 10 s"
)]
fn micros(ms: f64) -> u64 {
    (ms.clamp(0.0, 1e6) * 1e3).round() as u64
}

#[expect(clippy::cast_precision_loss, reason = "far below 2^53")]
fn millis(us: u64) -> f64 {
    us as f64 / 1e3
}

impl Topology {
    /// The part that must be equal on all nodes.
    #[must_use]
    pub fn agreed(&self) -> Agreed {
        let mut sites: Vec<String> = self.sites.iter().map(|site| site.name.clone()).collect();
        sites.sort_unstable();
        let mut zones = self.zones.clone();
        zones.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        let mut preferences = self.groups.clone();
        preferences.sort_unstable_by_key(|settings| settings.id);
        let mut nodes: Vec<AgreedNode> = self.nodes.iter().map(AgreedNode::of).collect();
        nodes.sort_unstable_by_key(|node| node.id);
        let pair = |(pair, ms): (&String, &f64)| {
            let (zone, other) = pair.split_once('-')?;
            let (low, high) = if zone <= other { (zone, other) } else { (other, zone) };
            Some(((low.to_owned(), high.to_owned()), micros(*ms)))
        };
        Agreed {
            name: self.cluster.name.clone(),
            groups: self.cluster.groups,
            timing: self.timing(),
            leader_steady_ms: u64::try_from(self.leader_steady().as_millis()).unwrap_or(u64::MAX),
            durability: self.durability.clone(),
            sites,
            zones,
            rtt_us: self.timing.rtt_ms.iter().filter_map(pair).collect(),
            preferences,
            nodes,
        }
    }
}

impl AgreedNode {
    /// Takes a node from a file, without its addresses.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        Self { id: node.id, name: node.name.clone(), zone: node.zone.clone(), role: node.role }
    }
}

impl Agreed {
    /// The topology with which a node with this file runs. The agreed part takes precedence; addresses and the other settings of a
    /// single node come from the file. Nodes that are only in the file are learners. Nodes that are only in the cluster's topology
    /// have no address.
    #[must_use]
    pub fn over(&self, file: &Topology) -> Topology {
        let place = |agreed: &AgreedNode| {
            let known = file.node_by_id(agreed.id);
            Node {
                id: agreed.id,
                name: agreed.name.clone(),
                zone: agreed.zone.clone(),
                peer: known.map(|node| node.peer.clone()).unwrap_or_default(),
                client: known.map(|node| node.client.clone()).unwrap_or_default(),
                metrics: known.and_then(|node| node.metrics.clone()),
                role: agreed.role,
            }
        };
        let is_new = |node: &&Node| !self.nodes.iter().any(|agreed| agreed.id == node.id);
        let new = file.nodes.iter().filter(is_new).map(|node| Node { role: Role::Learner, ..node.clone() });
        let mut topology = file.clone();
        topology.nodes = self.nodes.iter().map(place).chain(new).collect();
        topology.cluster.name.clone_from(&self.name);
        topology.cluster.groups = self.groups;
        topology.durability = self.durability.clone();
        topology.sites = self.sites.iter().map(|name| Site { name: name.clone() }).collect();
        topology.zones.clone_from(&self.zones);
        topology.groups.clone_from(&self.preferences);
        topology.timing = TimingSettings {
            rtt_ms: self.rtt_us.iter().map(|((a, b), us)| (format!("{a}-{b}"), millis(*us))).collect(),
            heartbeat_ms: Some(self.timing.heartbeat_ms),
            election_min_ms: Some(self.timing.election_min_ms),
            election_max_ms: Some(self.timing.election_max_ms),
            leader_steady_ms: Some(self.leader_steady_ms),
        };
        topology
    }

    /// The SHA-256 of the encoding.
    #[must_use]
    pub fn digest(&self) -> Hash {
        sha256(&self.encode())
    }

    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        put_text(&mut out, &self.name);
        out.extend_from_slice(&self.groups.to_le_bytes());
        let Timing { heartbeat_ms, election_min_ms, election_max_ms } = self.timing;
        for ms in [heartbeat_ms, election_min_ms, election_max_ms, self.leader_steady_ms] {
            out.extend_from_slice(&ms.to_le_bytes());
        }
        self.encode_durability(&mut out);
        put_all(&mut out, &self.sites, |out, site| put_text(out, site));
        put_all(&mut out, &self.zones, |out, zone| {
            put_text(out, &zone.name);
            put_text(out, &zone.site);
            out.extend_from_slice(&zone.leader_preference.to_le_bytes());
        });
        put_all(&mut out, &self.rtt_us, |out, ((zone, other), us)| {
            put_text(out, zone);
            put_text(out, other);
            out.extend_from_slice(&us.to_le_bytes());
        });
        put_all(&mut out, &self.preferences, |out, settings| {
            out.extend_from_slice(&settings.id.to_le_bytes());
            put_all(out, &settings.prefer, |out, zone| put_text(out, zone));
        });
        put_all(&mut out, &self.nodes, |out, node| {
            out.extend_from_slice(&node.id.to_le_bytes());
            put_text(out, &node.name);
            put_text(out, &node.zone);
            out.push(match node.role {
                Role::Voter => 0,
                Role::Learner => 1,
                Role::Former => 2,
            });
        });
        out
    }

    fn encode_durability(&self, out: &mut Vec<u8>) {
        let Durability { geo_regime, degrade_after_ms, budget } = &self.durability;
        out.push(u8::from(*geo_regime == GeoRegime::Adaptive));
        for number in [*degrade_after_ms, budget.entries, budget.seconds] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put_all(out, &budget.amounts, |out, (code, amount)| {
            // The validator has already checked that codes have three letters.
            let code = code.as_bytes().first_chunk::<3>().copied().unwrap_or_default();
            out.extend_from_slice(&code);
            out.extend_from_slice(&amount.to_le_bytes());
        });
    }

    /// Decodes it.
    ///
    /// # Errors
    /// The bytes are not what [`Agreed::encode`] makes of valid content.
    pub fn decode(bytes: &[u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8("topology")?;
        if version != VERSION {
            return Err(CanonicalError::Version { what: "topology", found: version });
        }
        let agreed = Self::read(&mut reader)?;
        // Each content has one encoding. So encoding it again checks order, codes and lengths.
        if agreed.fits_together() && agreed.encode() == bytes {
            return Ok(agreed);
        }
        Err(CanonicalError::Invalid { what: "topology" })
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let name = text(reader, "cluster name")?;
        let groups = reader.u32("groups")?;
        let timing = Timing {
            heartbeat_ms: reader.u64("timing")?,
            election_min_ms: reader.u64("timing")?,
            election_max_ms: reader.u64("timing")?,
        };
        Ok(Self {
            name,
            groups,
            timing,
            leader_steady_ms: reader.u64("timing")?,
            durability: read_durability(reader)?,
            sites: all(reader, |reader| text(reader, "site"))?,
            zones: all(reader, |reader| {
                let (name, site) = (text(reader, "zone")?, text(reader, "site")?);
                Ok(Zone { name, site, leader_preference: reader.u32("preference")? })
            })?,
            rtt_us: all(reader, |reader| {
                Ok(((text(reader, "zone")?, text(reader, "zone")?), reader.u64("round trip")?))
            })?
            .into_iter()
            .collect(),
            preferences: all(reader, |reader| {
                let id = reader.u32("group")?;
                Ok(GroupSettings { id, prefer: all(reader, |reader| text(reader, "zone"))? })
            })?,
            nodes: all(reader, |reader| {
                let id = reader.u64("node")?;
                let (name, zone) = (text(reader, "node")?, text(reader, "zone")?);
                let role = match reader.u8("role")? {
                    0 => Role::Voter,
                    2 => Role::Former,
                    _ => Role::Learner,
                };
                Ok(AgreedNode { id, name, zone, role })
            })?,
        })
    }

    /// Whether names and ids are unique and every reference is valid.
    #[must_use]
    pub fn fits_together(&self) -> bool {
        let zone = |name: &str| self.zones.iter().any(|zone| zone.name == name);
        let names: std::collections::BTreeSet<&str> =
            self.nodes.iter().map(|node| node.name.as_str()).collect();
        self.groups > 0
            && self.sites.is_sorted_by(|a, b| a < b)
            && self.zones.is_sorted_by(|a, b| a.name < b.name)
            && self.nodes.is_sorted_by(|a, b| a.id < b.id)
            && self.preferences.is_sorted_by(|a, b| a.id < b.id)
            && names.len() == self.nodes.len()
            && self.zones.iter().all(|zone| self.sites.contains(&zone.site))
            && self.nodes.iter().all(|node| zone(&node.zone))
            && self.rtt_us.keys().all(|(a, b)| a < b && zone(a) && zone(b))
            && self
                .preferences
                .iter()
                .all(|settings| settings.id < self.groups && settings.prefer.iter().all(|name| zone(name)))
    }

    /// The node of this id.
    #[must_use]
    pub fn node(&self, id: u64) -> Option<&AgreedNode> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

fn read_durability(reader: &mut Reader<'_>) -> Result<Durability, CanonicalError> {
    let geo_regime = if reader.u8("regime")? == 0 { GeoRegime::Required } else { GeoRegime::Adaptive };
    let degrade_after_ms = reader.u64("degrade after")?;
    let (entries, seconds) = (reader.u64("budget")?, reader.u64("budget")?);
    let amounts = all(reader, |reader| {
        let code: [u8; 3] = reader.array("currency")?;
        let code =
            std::str::from_utf8(&code).map_err(|_| CanonicalError::Invalid { what: "currency" })?.to_owned();
        Ok((code, reader.u64("amount")?))
    })?;
    let budget = DegradedBudget { entries, seconds, amounts: amounts.into_iter().collect() };
    Ok(Durability { geo_regime, degrade_after_ms, budget })
}

fn text(reader: &mut Reader<'_>, what: &'static str) -> Result<String, CanonicalError> {
    reader.short_text(what).map(str::to_owned)
}

fn all<'a, T>(
    reader: &mut Reader<'a>,
    read: impl Fn(&mut Reader<'a>) -> Result<T, CanonicalError>,
) -> Result<Vec<T>, CanonicalError> {
    (0..reader.u16("count")?).map(|_| read(reader)).collect()
}

/// Names were validated: they have at most 64 bytes.
fn put_text(out: &mut Vec<u8>, text: &str) {
    out.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
    out.extend_from_slice(text.as_bytes());
}

fn put_all<I: IntoIterator<IntoIter: ExactSizeIterator>>(
    out: &mut Vec<u8>,
    items: I,
    put: impl Fn(&mut Vec<u8>, I::Item),
) {
    let items = items.into_iter();
    out.extend_from_slice(&u16::try_from(items.len()).unwrap_or(u16::MAX).to_le_bytes());
    items.for_each(|item| put(out, item));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_content_has_equal_bytes_and_comes_back() {
        let mut file = Topology::default_on(7_000).unwrap();
        file.durability.budget.amounts.insert("CZK".into(), 7);
        file.groups = vec![GroupSettings { id: 0, prefer: vec!["b".into()] }];
        let agreed = file.agreed();
        assert_eq!(Agreed::decode(&agreed.encode()), Ok(agreed.clone()));
        file.zones.reverse();
        file.nodes.reverse();
        file.sites.reverse();
        file.timing.rtt_ms =
            [("b-a", 1.0), ("c-a", 30.0), ("c-b", 30.0)].map(|(p, ms)| (p.to_owned(), ms)).into();
        file.nodes[0].peer = "10.0.0.1:1".into();
        assert_eq!(file.agreed().encode(), agreed.encode());
        let running = agreed.over(&file);
        assert_eq!(running.agreed(), agreed, "what runs is what was agreed");
        assert_eq!(running.node("c1").unwrap().peer, "10.0.0.1:1", "addresses are the file's");
    }

    #[test]
    fn damaged_bytes_are_refused() {
        let bytes = Topology::default_on(7_000).unwrap().agreed().encode();
        for at in 0..bytes.len() {
            assert!(Agreed::decode(&bytes[..at]).is_err(), "{at} bytes");
            let mut changed = bytes.clone();
            changed[at] ^= 0x80;
            // Some changed bytes are valid numbers as well. If they can be read, they must be written in the same way.
            if let Ok(read) = Agreed::decode(&changed) {
                assert_eq!(read.encode(), changed);
            }
        }
        assert!(Agreed::decode(&[bytes.as_slice(), &[0]].concat()).is_err());
        let mut agreed = Topology::default_on(7_000).unwrap().agreed();
        agreed.nodes[0].zone = "z".into();
        assert!(Agreed::decode(&agreed.encode()).is_err(), "a zone that is not there");
    }

    #[test]
    fn nodes_that_only_one_side_has() {
        let mut file = Topology::default_on(7_000).unwrap();
        let agreed = file.agreed();
        let gone = file.nodes.remove(4);
        file.nodes.push(Node { id: 6, name: "c2".into(), ..gone });
        let running = agreed.over(&file);
        assert_eq!(running.node("c1").unwrap().peer, "", "no address is known");
        assert_eq!(running.node("c2").unwrap().role, Role::Learner, "it does not vote by a file's word");
    }
}
