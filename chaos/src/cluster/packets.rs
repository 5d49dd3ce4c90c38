//! Blackholes and lossy links in the kernel: nftables drops the packets of a link, in the harness's own network namespace.
//!
//! Every proxy has its own address there, which identifies a link's packets. For a connection that X dials to Y over the proxy at
//! L, port P,
//!
//! ```text
//! X ----> L:P    L:* ----> Y        X to Y: daddr L dport P;  saddr L sport not P
//! X <---- L:P    L:* <---- Y        Y to X: saddr L sport P;  daddr L dport not P
//! ```
//!
//! and a connection that Y dials to X has the same two directions the other way round. Dropped packets are lost: TCP retransmits
//! them, a new connection is not even accepted, and after healing both ends find out by themselves.
//!
//! Packets are dropped on arrival. A rule on the sender's outgoing side would tell the sender. A lossy link drops them only between
//! X and L, so that each packet meets the odds once.
//!
//! Invariants: the rules in force are always exactly those of the faults in force, changed in one transaction; they end with the
//! namespace.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use crate::namespace::run;
use crate::scenario::grey::Loss;
use tercet_testbed::proxy::Endpoint;

/// Two ends, and where the proxy between them listens.
pub(crate) type Dialled = (Endpoint, Endpoint, SocketAddr);

/// The links of a fault, and the packets that they drop; none: all.
type Fault = (Vec<(Endpoint, Endpoint)>, Option<Loss>);

const TABLE: &str = "\
table ip chaos {
  counter dropped {
  }
  chain in {
    type filter hook input priority 0; policy accept;
  }
}
";

/// The address of the proxy between two ends.
pub(crate) fn address_of(from: Endpoint, to: Endpoint) -> Ipv4Addr {
    let octet = |end| match end {
        Endpoint::Clients => 0,
        Endpoint::Node(id) => u8::try_from(id).unwrap_or(u8::MAX),
    };
    Ipv4Addr::new(127, 200, octet(from), octet(to))
}

/// The faults in force.
#[derive(Debug, Default)]
pub(crate) struct PacketFilter {
    faults: Mutex<BTreeMap<u64, Fault>>,
}

impl PacketFilter {
    /// Brings up the namespace's network and creates its nftables table.
    ///
    /// # Errors
    /// No `ip`, no `nft`, or the kernel refuses.
    pub(crate) fn start() -> io::Result<Self> {
        run("ip", &["link", "set", "lo", "up"].map(std::ffi::OsStr::new))?;
        nft(TABLE)?;
        Ok(Self::default())
    }

    /// Drops the packets of these links from now on.
    ///
    /// # Errors
    /// nft refuses.
    pub(crate) fn impose(&self, number: u64, fault: Fault, dialled: &[Dialled]) -> io::Result<()> {
        let mut faults = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
        faults.insert(number, fault);
        nft(&rules(&faults, dialled))
    }

    /// Lets the packets through again, unless another fault hits them.
    ///
    /// # Errors
    /// nft refuses.
    pub(crate) fn lift(&self, number: u64, dialled: &[Dialled]) -> io::Result<()> {
        let mut faults = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
        if faults.remove(&number).is_none() {
            return Ok(());
        }
        nft(&rules(&faults, dialled))
    }

    /// How many packets have been dropped so far.
    ///
    /// # Errors
    /// nft gives no count.
    pub(crate) fn dropped(&self) -> io::Result<u64> {
        self.count("dropped")
    }

    /// How many of them a fault that drops only some packets has taken.
    ///
    /// # Errors
    /// nft gives no count.
    pub(crate) fn lost(&self, number: u64) -> io::Result<u64> {
        self.count(&format!("lost{number}"))
    }

    fn count(&self, counter: &str) -> io::Result<u64> {
        let output = Command::new("nft").args(["-j", "list", "counter", "ip", "chaos", counter]).output()?;
        let said: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        let counters = said["nftables"].as_array().into_iter().flatten();
        counters
            .filter_map(|object| object["counter"]["packets"].as_u64())
            .next()
            .ok_or_else(|| io::Error::other("nft shows no counter"))
    }
}

/// The reason why packets cannot be dropped here; none if they can. Call it inside the namespace.
pub fn why_not() -> Option<String> {
    let tried = PacketFilter::start().and_then(|filter| filter.dropped());
    // The run makes its own table.
    let removed = nft("delete table ip chaos\n");
    tried.map(drop).and(removed).err().map(|error| format!("packets cannot be dropped here: {error}"))
}

fn rules(faults: &BTreeMap<u64, Fault>, dialled: &[Dialled]) -> String {
    let mut text = "flush chain ip chaos in\n".to_owned();
    for (number, _) in faults.iter().filter(|(_, (_, loss))| loss.is_some()) {
        // A counter that exists keeps its value.
        text.push_str(&format!("add counter ip chaos lost{number}\n"));
    }
    for (from, to, proxy) in dialled {
        let (address, port) = (proxy.ip(), proxy.port());
        let mut add = |rule: String| {
            text.push_str(&format!("add rule ip chaos in {rule} counter name dropped drop\n"));
        };
        for (link, near, far) in [((*from, *to), 'd', 's'), ((*to, *from), 's', 'd')] {
            for (number, (_, loss)) in faults.iter().filter(|(_, (pairs, _))| pairs.contains(&link)) {
                let first_leg = format!("ip {near}addr {address} tcp {near}port {port}");
                if let Some(Loss { share, larger_than }) = loss {
                    let odds = share.basis_points().saturating_sub(1);
                    add(format!(
                        "{first_leg} meta length > {larger_than} numgen random mod 10000 <= {odds} counter name lost{number}"
                    ));
                } else {
                    add(first_leg);
                    add(format!("ip {far}addr {address} tcp {far}port != {port}"));
                }
            }
        }
    }
    text
}

fn nft(script: &str) -> io::Result<()> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("nft: {error}"));
    let mut child = Command::new("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(named)?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(script.as_bytes()).map_err(named)?;
    }
    let output = child.wait_with_output().map_err(named)?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("nft: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::grey::Share;

    #[test]
    fn the_rules_are_those_of_the_faults_in_force() {
        let (a1, b1) = (Endpoint::Node(1), Endpoint::Node(3));
        let dialled: Vec<Dialled> = [(a1, b1, 7000), (b1, a1, 7001), (Endpoint::Clients, b1, 7002)]
            .map(|(from, to, port)| (from, to, SocketAddr::new(address_of(from, to).into(), port)))
            .to_vec();
        let loss = Loss { share: Share::from_fraction(0.025).unwrap(), larger_than: 1400 };
        let mut faults =
            BTreeMap::from([(1, (vec![(a1, b1)], None)), (2, (vec![(b1, Endpoint::Clients)], Some(loss)))]);
        let drops: Vec<String> = rules(&faults, &dialled)
            .lines()
            .skip(1)
            .map(|line| line.replace("add rule ip chaos in ", "").replace(" counter name dropped drop", ""))
            .collect();
        assert_eq!(
            drops,
            [
                "add counter ip chaos lost2",
                "ip daddr 127.200.1.3 tcp dport 7000",
                "ip saddr 127.200.1.3 tcp sport != 7000",
                "ip saddr 127.200.3.1 tcp sport 7001",
                "ip daddr 127.200.3.1 tcp dport != 7001",
                "ip saddr 127.200.0.3 tcp sport 7002 meta length > 1400 numgen random mod 10000 <= 249 counter name lost2",
            ],
            "what a1 sends to b1, over connections that either has dialled, and some of its answers to clients"
        );
        faults.clear();
        assert_eq!(rules(&faults, &dialled), "flush chain ip chaos in\n");
    }
}
