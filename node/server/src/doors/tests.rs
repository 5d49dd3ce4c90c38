//! Tests of origins and their limits, and of how connections are refused, informed and released.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tercet_proto::tls::{Certs, Port, connect};
use tercet_proto::topology::Topology;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::*;
use tercet_proto::tls::issue::{Authorities, write_client, write_node};

fn address(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

const SMALL: Bounds = Bounds {
    connections: Bound { total: 4, each: 1 },
    calls: Bound { total: 4, each: 2 },
    request_bytes: Bound { total: 100, each: 60 },
    answer_bytes: Bound { total: 100, each: 60 },
    tails: Bound { total: 4, each: 2 },
    abandoned: Allowance { burst: 4, per_second: 10 },
    abandoned_of_origin: Allowance { burst: 8, per_second: 20 },
};

#[test]
fn an_origin_is_what_costs_an_attacker_something() {
    let local = address("10.0.0.1");
    assert_eq!(Origin::of(address("10.0.0.1"), local), Origin::Here);
    assert_eq!(Origin::of(address("::ffff:10.0.0.1"), local), Origin::Here, "the same, written otherwise");
    assert_ne!(Origin::of(address("10.0.0.2"), local), Origin::of(address("10.0.0.3"), local));
    let one = Origin::of(address("2001:db8:1:2::1"), local);
    assert_eq!(one, Origin::of(address("2001:db8:1:2:ffff::9"), local), "one host's network");
    assert_ne!(one, Origin::of(address("2001:db8:1:3::1"), local));
}

#[test]
fn an_address_takes_its_share_and_leaves_the_others_theirs() {
    let door = Door::new("client", SMALL);
    let of = |last| Origin::Address(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)));
    let first = door.enter(of(1)).expect("room");
    assert_eq!(door.enter(of(1)).err(), Some(Full::Origin));
    // This machine may use half of all places.
    let here: Vec<_> = (0..2).map(|_| door.enter(Origin::Here).expect("room")).collect();
    assert_eq!(door.enter(Origin::Here).err(), Some(Full::Origin));
    let second = door.enter(of(2)).expect("room");
    assert_eq!(door.enter(of(3)).err(), Some(Full::Door));
    assert_eq!(door.connections(), 4);

    let held = first.try_request_bytes(60).expect("room");
    assert!(first.try_request_bytes(1).is_none(), "its share");
    let other = second.try_request_bytes(40).expect("room for others");
    assert!(here[0].try_request_bytes(1).is_none(), "all");
    assert_eq!(door.held_bytes(), 100);
    drop((held, other));
    assert_eq!(door.held_bytes(), 0);

    drop(first);
    drop((second, here));
    assert_eq!(door.connections(), 0);
    assert!(door.enter(of(1)).is_ok(), "a place that was given back");
}

#[tokio::test(start_paused = true)]
async fn who_wants_too_much_waits_for_room_and_not_for_ever() {
    let door = Door::new("client", SMALL);
    let caller = door.enter(Origin::Here).expect("room");
    let mut held = caller.answer_bytes(60).await.expect("room");
    assert_eq!(caller.answer_bytes(1).await.err(), Some(Full::Origin));
    let (waited, ()) = tokio::join!(caller.answer_bytes(20), async { held.shrink(40) });
    assert!(waited.is_ok());
    assert_eq!(door.held_bytes(), 60);
}

#[test]
fn a_flood_leaves_a_few_calls_to_another_connection_of_its_address() {
    let (connections, calls) = (Bound { total: 4, each: 2 }, Bound { total: 16_384, each: 4_096 });
    let door = Door::new("client", Bounds { connections, calls, ..SMALL });
    let [flood, payer] = [(); 2].map(|()| door.enter(Origin::Address(address("10.0.0.1"))).expect("room"));
    let calls = [flood, payer].map(|caller| Vec::from_iter(std::iter::from_fn(|| caller.call().ok())));
    assert_eq!(calls.each_ref().map(Vec::len), [4_098, 2]);
}

/// Otherwise streams full of requests could leave an address no call, not even one that asks for the status.
#[test]
fn what_can_wait_leaves_half_to_what_cannot() {
    let bounds = Bounds { calls: Bound { total: 40, each: 10 }, ..SMALL };
    let bounds = Bounds { answer_bytes: Bound { total: 400, each: 100 }, ..bounds };
    let caller = Door::new("client", bounds).enter(Origin::Address(address("10.0.0.1"))).expect("room");
    let further: Vec<_> = std::iter::from_fn(|| caller.spare_call()).collect();
    assert_eq!((further.len(), caller.has_spare_calls()), (5, false));
    let calls: Vec<_> = std::iter::from_fn(|| caller.call().ok()).collect();
    assert_eq!(calls.len(), 5);

    let kept: Vec<_> = std::iter::from_fn(|| caller.spare_answer_bytes(20)).collect();
    assert_eq!(kept.len(), 2, "one more would leave less than half");
    assert!(caller.try_answer_bytes(60).is_some());
    let mut held = caller.try_answer_bytes(60).expect("room");
    let part = held.split(50).expect("a part");
    assert!(held.split(11).is_none());
    drop(held);
    assert!(caller.try_answer_bytes(10).is_some() && caller.try_answer_bytes(11).is_none());
    drop(part);
    assert!(caller.try_answer_bytes(60).is_some());
}

async fn open(bounds: Bounds) -> (Doorway, SocketAddr, Arc<Door>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let at = listener.local_addr().expect("an address");
    let door = Door::new("client", bounds);
    (Doorway::http2(listener, door.clone()), at, door)
}

async fn dial(from: &str, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(SocketAddr::new(address(from), 0)).expect("an address of this machine");
    socket.connect(to).await.expect("a connection")
}

/// Regression: idle connections took every descriptor of the node. Those beyond the limit are told so and closed, and a connection
/// from another address behind them is accepted.
#[tokio::test]
async fn connections_beyond_the_bound_are_told_so_and_hold_up_nobody() {
    let (mut doorway, at, door) = open(SMALL).await;
    let _one = dial("127.0.0.2", at).await;
    let first = doorway.next().await;
    let mut refused = dial("127.0.0.2", at).await;
    refused.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
    let _behind = dial("127.0.0.3", at).await;
    let second = doorway.next().await;
    let mut heard = Vec::new();
    refused.shutdown().await.expect("closed");
    refused.read_to_end(&mut heard).await.expect("an orderly end");
    assert!(String::from_utf8_lossy(&heard).contains("too many connections"), "{heard:?}");
    assert_eq!(door.connections(), 2);
    assert_eq!(door.counts.refused_address.load(Ordering::Relaxed), 1);
    drop((first, second));
    assert_eq!(door.connections(), 0);
}

/// Regression: HTTP/2's keep-alive begins after the greeting, and nothing closed a connection that never sent one.
#[tokio::test]
async fn who_does_not_greet_is_closed() {
    let (mut doorway, at, _door) = open(SMALL).await;
    let mut silent = dial("127.0.0.2", at).await;
    let mut guest = doorway.next().await;
    silent.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
    tokio::time::pause();
    let mut into = [0; 64];
    assert_eq!(guest.read(&mut into).await.expect("a part of it"), 24);
    let ended = guest.read(&mut into).await;
    assert_eq!(ended.map_err(|error| error.kind()), Err(std::io::ErrorKind::TimedOut));
    tokio::time::resume();

    let mut polite = dial("127.0.0.3", at).await;
    let mut guest = doorway.next().await;
    polite.write_all(&[1; super::accept::HTTP2_GREETING_BYTES]).await.expect("sent");
    assert!(guest.read(&mut into).await.expect("its greeting") > 0);
    let later = tokio::time::timeout(std::time::Duration::from_millis(50), guest.read(&mut into)).await;
    assert!(later.is_err(), "it may be silent now");
}

/// Regression: a flooding caller that was disconnected connected again, and whole sockets full of calls were read before the first
/// of them was counted.
#[tokio::test]
async fn who_has_abandoned_enough_is_read_little_by_little() {
    let bounds = Bounds { abandoned_of_origin: Allowance { burst: 1_000, per_second: 1_000 }, ..SMALL };
    let (mut doorway, at, _door) = open(bounds).await;
    let mut flood = dial("127.0.0.2", at).await;
    let mut guest = doorway.next().await;
    flood.write_all(&[1; 64 << 10]).await.expect("sent");
    let mut into = vec![0; 64 << 10];
    assert!(guest.read(&mut into).await.expect("much at once") > 4 << 10);
    for _ in 0..100 {
        guest.connection().call_abandoned();
    }
    flood.write_all(&[2; 64 << 10]).await.expect("sent");
    let read = guest.read(&mut into).await.expect("a little");
    assert!((1..=4 << 10).contains(&read) && into[..read].iter().all(|byte| [1, 2].contains(byte)), "{read}");
}

/// Regression: the places for opening TLS were there for everybody alike. With one byte on each connection, a stranger without a certificate
/// held all of them from one address, and clients gave up before it was their turn.
#[tokio::test]
async fn a_stranger_leaves_places_to_open_tls() {
    let (dir, day) = (tempfile::tempdir().expect("a directory"), Duration::from_secs(86_400));
    let authorities = Authorities::make("t", day).expect("authorities");
    let topology = Topology::default_on(7_000).expect("the default");
    let (a1, gateway) = (dir.path().join("a1"), dir.path().join("gw"));
    write_node(&authorities, &a1, &topology.nodes[0], day).expect("written");
    write_client(&authorities, &gateway, "svc/gw".parse().expect("a name"), day).expect("written");
    let (node, client) = (Certs::open(&a1).expect("usable"), Certs::open(&gateway).expect("usable"));

    let bounds = Bounds { connections: Bound { total: 200, each: 100 }, ..SMALL };
    let (doorway, at, door) = open(bounds).await;
    let mut doorway = doorway.secured(Some(&node), Port::Client);
    let mut strangers = Vec::new();
    for _ in 0..100 {
        let mut stranger = dial("127.0.0.2", at).await;
        stranger.write_all(&[22]).await.expect("sent");
        let mut guest = doorway.next().await;
        strangers.push((stranger, tokio::spawn(async move { guest.read_u8().await })));
    }
    let Bound { total, each } = secure::AT_ONCE;
    while door.all.opening.available_permits() > total - each {
        tokio::task::yield_now().await;
    }

    let stream = dial("127.0.0.3", at).await;
    let mut guest = doorway.next().await;
    let serving = tokio::spawn(async move { guest.write_all(b"settings").await.map(|()| guest) });
    // The strangers' time ends after five seconds.
    let opened =
        tokio::time::timeout(Duration::from_secs(3), connect(&client.current(), stream, Some(1))).await;
    assert!(opened.expect("a place").is_ok());
    assert!(serving.await.expect("no panic").is_ok());
}
