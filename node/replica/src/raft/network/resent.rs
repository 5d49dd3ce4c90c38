//! Counts the packets that TCP has had to send again on a line. Unlike a late answer, they tell a lossy network from a busy machine.
//!
//! Invariants: a connection is read only when something has arrived on it, so an outage counts once, at its end; a packet that the peer
//! reports to have got twice was not lost.

use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;

/// A connection's counters are read at most this often.
const PAUSE: Duration = Duration::from_millis(100);

/// Packets with data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Packets {
    pub(crate) sent: u64,
    pub(crate) lost: u64,
}

/// The sums over all connections of a line.
#[derive(Debug, Default)]
pub(super) struct Tally {
    sent: AtomicU64,
    lost: AtomicU64,
}

impl Tally {
    /// The packets since the last call.
    pub(super) fn take(&self) -> Packets {
        Packets { sent: self.sent.swap(0, Ordering::Relaxed), lost: self.lost.swap(0, Ordering::Relaxed) }
    }
}

/// The system's counters of one connection. They wrap around.
#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    sent: u32,
    resent: u32,
    needless: u32,
}

/// A stream that may have such counters.
pub(super) trait Counted {
    fn counters(&self) -> Option<Counters> {
        None
    }
}

impl Counted for TcpStream {
    #[expect(unsafe_code, reason = "neither tokio nor rustix offers TCP_INFO")]
    fn counters(&self) -> Option<Counters> {
        let mut bytes = libc::socklen_t::try_from(size_of::<libc::tcp_info>()).ok()?;
        // SAFETY: `tcp_info` consists of integers, so zeros and whatever the system writes are valid. The system writes at most `bytes`, and
        // the descriptor is open while `self` is borrowed.
        let (result, info) = unsafe {
            let mut info: libc::tcp_info = std::mem::zeroed();
            let into = (&raw mut info).cast();
            (
                libc::getsockopt(self.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, into, &raw mut bytes),
                info,
            )
        };
        // Before Linux 4.19, the system does not tell which repetitions were needless.
        let is_told = usize::try_from(bytes).ok()? > std::mem::offset_of!(libc::tcp_info, tcpi_dsack_dups);
        (result == 0 && is_told).then_some(Counters {
            sent: info.tcpi_data_segs_out,
            resent: info.tcpi_total_retrans,
            needless: info.tcpi_dsack_dups,
        })
    }
}

/// Adds one connection's packets to the tally of its line.
#[derive(Default)]
pub(super) struct Meter {
    read_at: Option<Instant>,
    last: Counters,
}

impl Meter {
    /// Something has arrived on the stream.
    pub(super) fn arrived(&mut self, stream: &impl Counted, tally: &Tally) {
        if self.read_at.is_some_and(|at| at.elapsed() < PAUSE) {
            return;
        }
        self.read_at = Some(Instant::now());
        let Some(now) = stream.counters() else { return };
        let last = std::mem::replace(&mut self.last, now);
        let lost =
            now.resent.wrapping_sub(last.resent).saturating_sub(now.needless.wrapping_sub(last.needless));
        tally.sent.fetch_add(now.sent.wrapping_sub(last.sent).into(), Ordering::Relaxed);
        tally.lost.fetch_add(lost.into(), Ordering::Relaxed);
    }
}
