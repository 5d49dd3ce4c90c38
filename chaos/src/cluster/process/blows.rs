//! Applies faults to a cluster of processes: to its links, its processes and its disks.
//!
//! Invariant: after a fault has ended a process, the process is marked as unwanted until it is started again, so that its end is
//! never taken for a crash.

use std::io;
use std::time::Duration;

use futures::future::join_all;

use super::ProcessCluster;
use crate::cluster::loop_disk::LoopDisk;
use crate::cluster::packets::{Dialled, PacketFilter};
use crate::error::ClusterError;
use crate::members::Member;
use crate::scenario::grey::Loss;
use tercet_testbed::launcher::NodeProcess;
use tercet_testbed::proxy::{Endpoint, LinkCounts, LinkFault};

impl ProcessCluster {
    /// Imposes a fault on links.
    ///
    /// # Errors
    /// The packets of a link cannot be dropped.
    pub fn impose(
        &self,
        number: u64,
        pairs: &[(Endpoint, Endpoint)],
        fault: LinkFault,
    ) -> Result<(), ClusterError> {
        if fault == LinkFault::Blackhole && self.packets.is_some() {
            return self.drop_packets(number, pairs, None);
        }
        for link in pairs.iter().filter_map(|(from, to)| self.network.link(*from, *to)) {
            link.impose(number, fault);
        }
        Ok(())
    }

    /// Drops some packets of these links until [`ProcessCluster::lift`], or all of them.
    pub(crate) fn drop_packets(
        &self,
        number: u64,
        pairs: &[(Endpoint, Endpoint)],
        some: Option<Loss>,
    ) -> Result<(), ClusterError> {
        let packets = self.packets.as_ref().ok_or_else(|| ClusterError::Harness("no namespace".into()))?;
        let dialled: Vec<Dialled> = self.network.addresses().collect();
        tokio::task::block_in_place(|| packets.impose(number, (pairs.to_vec(), some), &dialled))
            .map_err(|error| ClusterError::io("dropping packets", &error))
    }

    /// Lifts a fault from links.
    ///
    /// # Errors
    /// The packets of a link cannot be let through again.
    pub fn lift(&self, number: u64, pairs: &[(Endpoint, Endpoint)]) -> Result<(), ClusterError> {
        for link in pairs.iter().filter_map(|(from, to)| self.network.link(*from, *to)) {
            link.lift(number);
        }
        let Some(packets) = &self.packets else { return Ok(()) };
        let dialled: Vec<Dialled> = self.network.addresses().collect();
        tokio::task::block_in_place(|| packets.lift(number, &dialled))
            .map_err(|error| ClusterError::io("letting packets through", &error))
    }

    /// How many packets blackholes have dropped; none if they hold bytes instead.
    ///
    /// # Errors
    /// The kernel gives no count.
    pub fn packets_dropped(&self) -> Result<Option<u64>, ClusterError> {
        let dropped = self.packets.as_ref().map(PacketFilter::dropped).transpose();
        dropped.map_err(|error| ClusterError::io("counting packets", &error))
    }

    /// How many packets the `loss` fault with this number has dropped.
    pub(crate) fn packets_lost(&self, number: u64) -> Result<u64, ClusterError> {
        let lost = self.packets.as_ref().map_or(Ok(0), |packets| packets.lost(number));
        lost.map_err(|error| ClusterError::io("counting packets", &error))
    }

    /// The counts of every link: from, to, counts.
    pub fn link_counts(&self) -> Vec<(String, String, LinkCounts)> {
        let name = |end| self.members.name_of(end);
        self.network.links().map(|link| (name(link.from()), name(link.to()), link.counts())).collect()
    }

    /// Sends SIGKILL to all of them, one right after the other.
    ///
    /// # Errors
    /// One had ended by itself, or the system refuses.
    pub fn kill(&self, hit: &[Member]) -> Result<(), ClusterError> {
        for node in self.of(hit) {
            node.check()?;
            let mut process = node.process();
            process.wanted = false;
            if let Some(NodeProcess { child, .. }) = &mut process.launched {
                child.begin_kill().map_err(|error| node.error("killing it", &error))?;
            }
        }
        for node in self.of(hit) {
            if let Some(NodeProcess { child, .. }) = &mut node.process().launched {
                child.kill().map_err(|error| node.error("killing it", &error))?;
            }
        }
        Ok(())
    }

    /// Kills all of them and deletes their data. They are out of the cluster for good.
    ///
    /// # Errors
    /// One had ended by itself, or the system refuses.
    pub fn wipe(&self, hit: &[Member]) -> Result<(), ClusterError> {
        self.lose_disks(hit)?;
        for node in self.of(hit) {
            node.process().gone = true;
        }
        Ok(())
    }

    /// Kills all of them and deletes their data.
    ///
    /// # Errors
    /// One had ended by itself, or the system refuses.
    pub fn lose_disks(&self, hit: &[Member]) -> Result<(), ClusterError> {
        self.kill(hit)?;
        for node in self.of(hit) {
            tokio::task::block_in_place(|| std::fs::remove_dir_all(&node.config.data_dir))
                .map_err(|error| node.error("deleting its data", &error))?;
        }
        Ok(())
    }

    /// Starts killed nodes again and waits until they answer. Nodes that run are left alone.
    ///
    /// # Errors
    /// One does not come back.
    pub async fn restart(&self, hit: &[Member]) -> Result<(), ClusterError> {
        self.launch_killed(hit)?;
        self.all_answer(hit).await
    }

    /// Starts those of them that are killed, and returns these.
    pub(crate) fn launch_killed(&self, hit: &[Member]) -> Result<Vec<Member>, ClusterError> {
        let killed = self.of(hit).filter(|node| !node.process().wanted);
        killed.map(|node| self.launch(node).map(|()| node.member.clone())).collect()
    }

    /// How many of them have a process, running or paused.
    pub(crate) fn alive(&self, hit: &[Member]) -> u64 {
        self.of(hit).filter(|node| node.process().wanted).count() as u64
    }

    /// Waits until each of them answers, or has been stopped again.
    pub(crate) async fn all_answer(&self, hit: &[Member]) -> Result<(), ClusterError> {
        join_all(self.of(hit).map(|node| self.answers(node))).await.into_iter().collect()
    }

    /// Sends SIGSTOP to all of them that are not killed.
    ///
    /// # Errors
    /// One had ended by itself, or the system refuses.
    pub fn pause(&self, hit: &[Member]) -> Result<(), ClusterError> {
        self.set_paused(hit, true)
    }

    /// Sends SIGCONT to all of them that are not killed.
    ///
    /// # Errors
    /// One had ended by itself, or the system refuses.
    pub fn resume(&self, hit: &[Member]) -> Result<(), ClusterError> {
        self.set_paused(hit, false)
    }

    fn set_paused(&self, hit: &[Member], paused: bool) -> Result<(), ClusterError> {
        for node in self.of(hit) {
            node.check()?;
            let mut process = node.process();
            if process.wanted
                && let Some(NodeProcess { child, .. }) = &mut process.launched
            {
                let (sent, what) =
                    if paused { (child.pause(), "pausing it") } else { (child.resume(), "resuming it") };
                sent.map_err(|error| node.error(what, &error))?;
                process.paused = paused;
            }
        }
        Ok(())
    }

    /// Shuts down the file systems of all of them, as close to the same moment as processes can be started, then kills the nodes.
    ///
    /// # Errors
    /// One had ended by itself, or its file system cannot be shut down.
    pub fn cut_power(&self, hit: &[Member]) -> Result<(), ClusterError> {
        let mut cuts = Vec::new();
        for node in self.of(hit) {
            node.check()?;
            // From here on the node may end by itself, because its disk fails.
            node.process().wanted = false;
            let disk =
                node.disk.as_ref().ok_or_else(|| ClusterError::Harness("no disk of its own".into()))?;
            cuts.push((node, disk.begin_cut().map_err(|error| node.error("cutting its power", &error))?));
        }
        for (node, mut cut) in cuts {
            let status = cut.wait().map_err(|error| node.error("cutting its power", &error))?;
            if !status.success() {
                return Err(ClusterError::Harness(format!(
                    "node {}: its file system was not shut down: {status}",
                    node.member.name
                )));
            }
        }
        for node in self.of(hit) {
            if let Some(NodeProcess { child, .. }) = &mut node.process().launched {
                child.kill().map_err(|error| node.error("killing it", &error))?;
            }
        }
        Ok(())
    }

    /// Fills the disks of all of them.
    ///
    /// # Errors
    /// One has no disk of its own, or it cannot be filled.
    pub fn fill(&self, hit: &[Member]) -> Result<(), ClusterError> {
        self.on_disks(hit, "filling its disk", LoopDisk::fill)
    }

    /// Frees the space that was filled.
    ///
    /// # Errors
    /// It cannot be freed.
    pub fn free(&self, hit: &[Member]) -> Result<(), ClusterError> {
        self.on_disks(hit, "freeing its disk", LoopDisk::free)
    }

    fn on_disks(
        &self,
        hit: &[Member],
        what: &str,
        act: impl Fn(&LoopDisk) -> io::Result<()>,
    ) -> Result<(), ClusterError> {
        for node in self.of(hit) {
            let disk =
                node.disk.as_ref().ok_or_else(|| ClusterError::Harness("no disk of its own".into()))?;
            tokio::task::block_in_place(|| act(disk)).map_err(|error| node.error(what, &error))?;
        }
        Ok(())
    }

    /// Freezes the disks of all of them for `lasts`.
    ///
    /// # Errors
    /// One has no disk of its own, or it cannot be frozen.
    pub async fn stall(&self, hit: &[Member], lasts: Duration) -> Result<(), ClusterError> {
        let mut stalls = Vec::new();
        for node in self.of(hit) {
            let disk =
                node.disk.as_ref().ok_or_else(|| ClusterError::Harness("no disk of its own".into()))?;
            let begun = disk.begin_stall(lasts).map_err(|error| node.error("stalling its disk", &error))?;
            stalls.push((node, begun));
        }
        for (node, mut stall) in stalls {
            let status = tokio::task::block_in_place(|| stall.wait())
                .map_err(|error| node.error("stalling its disk", &error))?;
            if !status.success() {
                let name = &node.member.name;
                return Err(ClusterError::Harness(format!("node {name}: its disk did not stall: {status}")));
            }
        }
        Ok(())
    }

    /// Mounts the disks of killed nodes as they were on the device.
    ///
    /// # Errors
    /// The system refuses.
    pub fn restore_power(&self, hit: &[Member]) -> Result<(), ClusterError> {
        for node in self.of(hit) {
            node.process().launched = None;
            if let Some(disk) = &node.disk {
                tokio::task::block_in_place(|| disk.restore())
                    .map_err(|error| node.error("mounting its disk again", &error))?;
            }
        }
        Ok(())
    }
}
