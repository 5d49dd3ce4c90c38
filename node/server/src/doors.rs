//! The doors of a node: they limit who may connect to its ports, and how much each caller can make the node hold.
//!
//! Each port has a [`Door`]. It counts open connections, open calls, and the bytes of half-received requests, per origin: without
//! TLS the address is all that is known about a caller. Requests beyond a limit are refused or delayed, and other callers are not
//! affected (docs/contributors/design-storage.md). Answers are counted like requests, and so are the threads that work on reads.
//!
//! Invariants: everything that is counted is released by a drop, so that no end of a connection or a call can leak it; a
//! reservation is taken first from the origin's own share and then from the share of all callers, always in this order, so that
//! waiting cannot deadlock; the number of connections stays below what the process may open besides its storage.

mod abandoned;
mod accept;
mod quota;
mod rates;
mod secure;
mod services;
mod visitor;

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tercet_service::quota::{Full, Held};

use tercet_proto::topology::Limits;
use tokio::sync::Semaphore;

use abandoned::{Pause, Used};

pub use abandoned::Allowance;
pub use accept::{Doorway, Guest};
pub use rates::Rates;
pub use visitor::Visitor;

/// Each connection has this part of its origin's calls as a reserve. So a single payer is not shut out by a flood from its own address.
const RESERVE_PARTS: usize = 2_048;

/// The origin of a caller. Addresses that an attacker gets for free count as one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// This machine. Tests, proxies, tools and whole clusters share this address, so it may use half of every limit.
    Here,
    /// An IPv4 address, or an IPv6 network of 64 bits: a single host can use any address in it.
    Address(IpAddr),
}

impl Origin {
    /// The origin of a connection from `remote` to `local`.
    #[must_use]
    pub fn of(remote: IpAddr, local: IpAddr) -> Self {
        let (remote, local) = (remote.to_canonical(), local.to_canonical());
        if remote == local {
            return Self::Here;
        }
        Self::Address(match remote {
            IpAddr::V4(_) => remote,
            IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX))),
        })
    }
}

/// A limit for all callers together, and one for each origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bound {
    /// For all callers.
    pub total: usize,
    /// For each origin.
    pub each: usize,
}

impl Bound {
    /// The limit for one origin.
    #[must_use]
    pub const fn of(self, origin: Origin) -> usize {
        let each = match origin {
            Origin::Here if self.total / 2 > self.each => self.total / 2,
            _ => self.each,
        };
        if each < self.total { each } else { self.total }
    }

    /// Lowers the limits to at most `total`, but leaves at least one for each origin.
    const fn at_most(self, total: usize) -> Self {
        let total = if self.total < total { self.total } else { total };
        Self { total: if total == 0 { 1 } else { total }, ..self }
    }
}

/// All limits of a door.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Open connections.
    pub connections: Bound,
    /// Calls whose answer has not ended.
    pub calls: Bound,
    /// Bytes of requests that have been announced, but not received completely.
    pub request_bytes: Bound,
    /// Bytes of answers that their callers have not taken.
    pub answer_bytes: Bound,
    /// Open tails.
    pub tails: Bound,
    /// Calls that a connection may abandon before it is paused.
    pub abandoned: Allowance,
    /// The same for an origin. While the origin is below this, none of its connections is paused.
    pub abandoned_of_origin: Allowance,
}

const MIB: usize = 1 << 20;

impl Bounds {
    /// The limits of the client port. `connections_max` is how many connections the process may open for callers.
    #[must_use]
    pub fn of_clients(limits: &Limits, connections_max: usize) -> Self {
        let connections = Bound {
            total: limits.client_connections as usize,
            each: limits.client_connections_per_address as usize,
        };
        Self {
            connections: connections.at_most(connections_max - connections_max / 4),
            // An open call costs about 16 KiB before its first byte has arrived.
            calls: Bound { total: 16_384, each: 4_096 },
            request_bytes: Bound { total: 256 * MIB, each: 64 * MIB },
            answer_bytes: Bound { total: 256 * MIB, each: 64 * MIB },
            tails: Bound { total: 1_024, each: 256 },
            // This allows all calls that a connection can have at once to time out together, twice.
            abandoned: Allowance { burst: 512, per_second: 50 },
            abandoned_of_origin: Allowance { burst: 1_024, per_second: 100 },
        }
    }

    /// The limits of the peer port: few callers, large messages, many groups.
    #[must_use]
    pub fn of_peers(limits: &Limits, connections_max: usize) -> Self {
        let connections = Bound {
            total: limits.peer_connections as usize,
            each: limits.peer_connections_per_address as usize,
        };
        Self {
            connections: connections.at_most((connections_max / 4).max(16)),
            calls: Bound { total: 65_536, each: 16_384 },
            request_bytes: Bound { total: 512 * MIB, each: 128 * MIB },
            answer_bytes: Bound { total: 256 * MIB, each: 64 * MIB },
            tails: Bound { total: 1_024, each: 256 },
            // While a line is slow, a peer gives up many calls of many groups. That is when it needs the connection most.
            abandoned: Allowance { burst: 4_096, per_second: 500 },
            abandoned_of_origin: Allowance { burst: 4_096, per_second: 500 },
        }
    }

    /// The limits of the metrics page: one or two scrapers.
    #[must_use]
    pub fn of_metrics(connections_max: usize) -> Self {
        let few = Bound { total: 32, each: 8 }.at_most((connections_max / 8).max(4));
        let none = Allowance { burst: 64, per_second: 1 };
        Self {
            connections: few,
            calls: few,
            request_bytes: few,
            answer_bytes: few,
            tails: few,
            abandoned: none,
            abandoned_of_origin: none,
        }
    }
}

/// How many callers may have work on blocking threads at the same time: as many as there are cores, so that Raft's threads get
/// their share. No origin may use all of them.
fn workers() -> Bound {
    let cores = std::thread::available_parallelism().map_or(2, std::num::NonZero::get).max(2);
    Bound { total: cores, each: cores / 2 }
}

/// The shares of everything that is counted. There is one set for each origin, and one for all callers together.
struct Shares {
    connections: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    request_bytes: Arc<Semaphore>,
    answer_bytes: Arc<Semaphore>,
    tails: Arc<Semaphore>,
    workers: Arc<Semaphore>,
    opening: Arc<Semaphore>,
    abandoned: Used,
}

impl Shares {
    fn new(bounds: &Bounds, size: impl Fn(Bound) -> usize) -> Self {
        let share = |bound| Arc::new(Semaphore::new(size(bound).min(Semaphore::MAX_PERMITS)));
        Self {
            connections: share(bounds.connections),
            calls: share(bounds.calls),
            request_bytes: share(bounds.request_bytes),
            answer_bytes: share(bounds.answer_bytes),
            tails: share(bounds.tails),
            workers: share(workers()),
            opening: share(secure::AT_ONCE),
            abandoned: Used::default(),
        }
    }
}

/// The counters of a door since the start.
#[derive(Default)]
pub struct Counts {
    /// Accepted connections.
    pub accepted: AtomicU64,
    /// Connections refused because their origin had reached its limit.
    pub refused_address: AtomicU64,
    /// Connections refused because the door had reached its limit.
    pub refused_total: AtomicU64,
    /// How often accepting failed because descriptors or memory were short.
    pub accept_errors: AtomicU64,
    /// Calls that were refused or cut off: too many, too large, or too slow.
    pub refused_calls: AtomicU64,
    /// How often a connection was paused because its caller had abandoned too many calls.
    pub pauses: AtomicU64,
    /// Callers that could not prove who they are.
    pub refused_tls: Arc<secure::Refused>,
}

fn raise(count: &AtomicU64) {
    count.fetch_add(1, Ordering::Relaxed);
}

/// The limits of one port, and what is counted against them.
pub struct Door {
    /// `client`, `peer` or `metrics`.
    pub port: &'static str,
    /// Its limits.
    pub bounds: Bounds,
    /// Its counters.
    pub counts: Counts,
    all: Arc<Shares>,
    origins: Mutex<Origins>,
    services: services::Services,
    opened: Instant,
}

#[derive(Default)]
struct Origins {
    by_origin: HashMap<Origin, Weak<Shares>>,
    /// The number of origins at which unused ones are removed.
    prune_at: usize,
}

impl Door {
    /// Makes the door of a port.
    #[must_use]
    pub fn new(port: &'static str, bounds: Bounds) -> Arc<Self> {
        Arc::new(Self {
            port,
            bounds,
            counts: Counts::default(),
            all: Arc::new(Shares::new(&bounds, |bound| bound.total)),
            origins: Mutex::default(),
            services: services::Services::default(),
            opened: Instant::now(),
        })
    }

    /// Admits a connection from `origin`.
    ///
    /// # Errors
    /// The limit that was reached.
    pub fn enter(self: &Arc<Self>, origin: Origin) -> Result<Arc<Connection>, Full> {
        let own = self.shares_of(origin);
        let entered = Held::try_take(&own.connections, &self.all.connections, 1);
        raise(match entered {
            Ok(_) => &self.counts.accepted,
            Err(Full::Origin) => &self.counts.refused_address,
            Err(Full::Door) => &self.counts.refused_total,
        });
        let place = entered?;
        let origin = (&own.abandoned, self.bounds.abandoned_of_origin);
        let abandoned = Used::of_new(self.bounds.abandoned, origin, self.opened.elapsed());
        Ok(Arc::new(Connection {
            door: self.clone(),
            own,
            _place: place,
            reserve: Arc::new(Semaphore::new(self.bounds.calls.each / RESERVE_PARTS)),
            abandoned,
            pause: Pause::default(),
            known: secure::Known::default(),
        }))
    }

    fn shares_of(&self, origin: Origin) -> Arc<Shares> {
        let mut origins = self.origins.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(shares) = origins.by_origin.get(&origin).and_then(Weak::upgrade) {
            return shares;
        }
        if origins.by_origin.len() >= origins.prune_at {
            origins.by_origin.retain(|_, shares| shares.strong_count() > 0);
            origins.prune_at = (2 * origins.by_origin.len()).max(64);
        }
        let shares = Arc::new(Shares::new(&self.bounds, |bound| bound.of(origin)));
        origins.by_origin.insert(origin, Arc::downgrade(&shares));
        shares
    }

    /// The number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.bounds.connections.total.saturating_sub(self.all.connections.available_permits())
    }

    /// Bytes that are held for callers: half-received requests, and answers that were not taken.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let held = |bound: Bound, share: &Semaphore| bound.total.saturating_sub(share.available_permits());
        held(self.bounds.request_bytes, &self.all.request_bytes)
            + held(self.bounds.answer_bytes, &self.all.answer_bytes)
    }
}

/// One caller's connection. Everything that it makes the node hold is reserved through it.
pub struct Connection {
    door: Arc<Door>,
    own: Arc<Shares>,
    _place: Held,
    reserve: Arc<Semaphore>,
    abandoned: Used,
    pause: Pause,
    known: secure::Known,
}

impl Connection {
    fn counted<T>(&self, taken: Result<T, Full>) -> Result<T, Full> {
        taken.inspect_err(|_| raise(&self.door.counts.refused_calls))
    }

    /// Reserves a place for a call until its answer has ended.
    ///
    /// # Errors
    /// The limit that was reached.
    pub fn call(&self) -> Result<Held, Full> {
        let take = |own| Held::try_take(own, &self.door.all.calls, 1);
        self.counted(take(&self.own.calls).or_else(|full| take(&self.reserve).map_err(|_| full)))
    }

    /// Whether [`Connection::spare_call`] may take a place. Half of all places are kept for separate calls.
    #[must_use]
    pub fn has_spare_calls(&self) -> bool {
        let bound = self.door.bounds.calls;
        self.own.calls.available_permits() > bound.each / 2
            && self.door.all.calls.available_permits() > bound.total / 2
    }

    /// Reserves a place for another request on a stream that already has one in work. It counts like a call. None if there is no
    /// spare place.
    #[must_use]
    pub fn spare_call(&self) -> Option<Held> {
        self.has_spare_calls()
            .then(|| Held::try_take(&self.own.calls, &self.door.all.calls, 1).ok())
            .flatten()
    }

    /// Reserves a place for a tail.
    ///
    /// # Errors
    /// The limit that was reached.
    pub fn tail(&self) -> Result<Held, Full> {
        self.counted(Held::try_take(&self.own.tails, &self.door.all.tails, 1))
    }

    /// Reserves memory for a request that has announced `count` bytes. None if there is not enough now.
    #[must_use]
    pub fn try_request_bytes(&self, count: u32) -> Option<Held> {
        Held::try_take(&self.own.request_bytes, &self.door.all.request_bytes, count).ok()
    }

    /// Reserves memory for a request that has announced `count` bytes, and waits for it if necessary.
    ///
    /// # Errors
    /// There was not enough within five seconds.
    pub async fn request_bytes(&self, count: u32) -> Result<Held, Full> {
        self.counted(Held::take(&self.own.request_bytes, &self.door.all.request_bytes, count).await)
    }

    /// Reserves memory for an answer of `count` bytes. None if there is not enough now.
    #[must_use]
    pub fn try_answer_bytes(&self, count: u32) -> Option<Held> {
        Held::try_take(&self.own.answer_bytes, &self.door.all.answer_bytes, count).ok()
    }

    /// Reserves memory for data that is only kept to save time. It leaves half of the memory free for necessary data.
    #[must_use]
    pub fn spare_answer_bytes(&self, count: u32) -> Option<Held> {
        let is_spare =
            |share: &Semaphore, bound: usize| share.available_permits() >= bound / 2 + count as usize;
        let bound = self.door.bounds.answer_bytes;
        let is_spare = is_spare(&self.own.answer_bytes, bound.each)
            && is_spare(&self.door.all.answer_bytes, bound.total);
        is_spare.then(|| self.try_answer_bytes(count)).flatten()
    }

    /// Reserves memory for an answer of `count` bytes, and waits for it if necessary.
    ///
    /// # Errors
    /// There was not enough within five seconds.
    pub async fn answer_bytes(&self, count: u32) -> Result<Held, Full> {
        self.counted(Held::take(&self.own.answer_bytes, &self.door.all.answer_bytes, count).await)
    }

    /// Reserves a turn on a blocking thread, and waits for it if necessary.
    ///
    /// # Errors
    /// The turn did not come within five seconds.
    pub async fn worker(&self) -> Result<Held, Full> {
        self.counted(Held::take(&self.own.workers, &self.door.all.workers, 1).await)
    }

    /// Counts a call that its caller has abandoned. This may pause the connection.
    pub fn call_abandoned(&self) {
        let bounds = &self.door.bounds;
        let own = (&self.abandoned, bounds.abandoned);
        let origin = (&self.own.abandoned, bounds.abandoned_of_origin);
        if self.pause.abandoned(own, origin, self.door.opened.elapsed()) {
            raise(&self.door.counts.pauses);
        }
    }

    /// Whether the caller has used up the number of calls that a connection may abandon at once.
    fn has_abandoned_enough(&self) -> bool {
        self.abandoned.is_up(self.door.bounds.abandoned, || self.door.opened.elapsed())
    }

    /// For how much longer the connection is paused, that is, not read.
    fn pause(&self) -> Option<Duration> {
        self.pause.left(|| self.door.opened.elapsed())
    }

    /// Counts a call that was cut off because its caller made no progress.
    pub fn stalled(&self) {
        raise(&self.door.counts.refused_calls);
    }
}

/// The doors of a node.
pub struct Doors {
    /// The client port's door.
    pub client: Arc<Door>,
    /// The peer port's door.
    pub peer: Arc<Door>,
    /// The metrics page's door.
    pub metrics: Arc<Door>,
    /// The rates of the callers that have a limit.
    pub rates: Rates,
    /// When this node last checked which other nodes answer it, and the result. Locked during the check.
    pub seen: tokio::sync::Mutex<Option<(Instant, Vec<u64>)>>,
}

impl Doors {
    /// Makes the doors of a node that may have `connections_max` connections of callers.
    #[must_use]
    pub fn new(limits: &Limits, connections_max: usize) -> Self {
        Self {
            client: Door::new("client", Bounds::of_clients(limits, connections_max)),
            peer: Door::new("peer", Bounds::of_peers(limits, connections_max)),
            metrics: Door::new("metrics", Bounds::of_metrics(connections_max)),
            rates: Rates::default(),
            seen: tokio::sync::Mutex::default(),
        }
    }

    /// All doors.
    pub fn all(&self) -> [&Arc<Door>; 3] {
        [&self.client, &self.peer, &self.metrics]
    }
}

/// The origin of a connection, from the addresses of its two ends.
fn origin(remote: SocketAddr, local: Option<SocketAddr>) -> Origin {
    Origin::of(remote.ip(), local.map_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED), |local| local.ip()))
}

#[cfg(test)]
mod tests;
