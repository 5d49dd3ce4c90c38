//! etcd as the other store: five members on loopback, one put of a new key per request, through etcd's own gRPC API, at the leader.
//!
//! The few messages that this needs are written out here (etcd's `rpc.proto`, package `etcdserverpb`), because a client library would
//! need protoc to build.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::uri::PathAndQuery;
use tercet_program::loopback::free_address;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use super::servers::{Servers, find, version as version_of};
use super::turn::{Loop, Turn, closed_loop};

const MEMBERS: usize = 5;
const CHANNELS: usize = 4;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// The content of the answer is not needed.
#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusRequest {}

#[derive(Clone, PartialEq, prost::Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
    /// The leader's member id, as far as this member knows; 0: none.
    #[prost(uint64, tag = "4")]
    leader: u64,
}

impl StatusResponse {
    fn is_of_leader(&self) -> bool {
        self.leader != 0 && self.header.as_ref().is_some_and(|header| header.member_id == self.leader)
    }
}

fn program() -> Result<PathBuf> {
    let dir = find(&["etcd"], []).context("no `etcd` on the PATH (Debian: package etcd-server)")?;
    Ok(dir.join("etcd"))
}

/// The version of the `etcd` on the PATH.
pub(super) fn version() -> Result<String> {
    version_of(&program()?, "etcd Version:")
}

/// Starts five members with their data below `dir`, and runs the loop.
pub(super) async fn turn(dir: &Path, load: Loop) -> Result<Turn> {
    let mut servers = Servers::new()?;
    let endpoints = start(&mut servers, dir)?;
    // The clients of the other stores go to the leader, too. Through a follower each request would take one way more.
    let endpoint = servers.ready(async || leader(&endpoints).await).await?;
    let channels: Vec<Channel> = (0..CHANNELS)
        .map(|_| Ok(Endpoint::from_shared(endpoint.clone())?.tcp_nodelay(true).connect_lazy()))
        .collect::<Result<_>>()?;
    let value = Bytes::from(vec![0xa5; load.payload_bytes]);
    let first = PutRequest { key: "ready".into(), value: value.clone() };
    servers.ready(async || put(channels[0].clone(), first.clone()).await).await?;
    closed_loop(load, move |client, sent| {
        let key = format!("{client}-{sent}").into();
        put(channels[client % CHANNELS].clone(), PutRequest { key, value: value.clone() })
    })
    .await
}

/// Returns the members' endpoints.
fn start(servers: &mut Servers, dir: &Path) -> Result<Vec<String>> {
    let etcd = program()?;
    let free = || anyhow::Ok(format!("http://{}", free_address().context("finding free addresses")?));
    let mut members = Vec::new();
    for number in 1..=MEMBERS {
        members.push((format!("m{number}"), free()?, free()?));
    }
    let cluster: Vec<String> = members.iter().map(|(name, peer, _)| format!("{name}={peer}")).collect();
    for (name, peer, client) in &members {
        let mut arguments: Vec<OsString> = vec!["--data-dir".into(), dir.join(name).into()];
        for (option, value) in [
            ("--name", name.as_str()),
            ("--initial-cluster", &cluster.join(",")),
            ("--listen-peer-urls", peer),
            ("--initial-advertise-peer-urls", peer),
            ("--listen-client-urls", client),
            ("--advertise-client-urls", client),
            ("--snapshot-count", "1000000"),
        ] {
            arguments.extend([option.into(), value.into()]);
        }
        servers.start(name, &etcd, &arguments, &[], dir)?;
    }
    Ok(members.into_iter().map(|(_, _, client)| client).collect())
}

/// The endpoint of the member that leads.
async fn leader(endpoints: &[String]) -> Result<String> {
    for endpoint in endpoints {
        let channel = Endpoint::from_shared(endpoint.clone())?.connect_lazy();
        let status: StatusResponse =
            call(channel, "/etcdserverpb.Maintenance/Status", StatusRequest {}).await?;
        if status.is_of_leader() {
            return Ok(endpoint.clone());
        }
    }
    bail!("no member leads yet")
}

async fn put(channel: Channel, request: PutRequest) -> Result<()> {
    let PutResponse {} = call(channel, "/etcdserverpb.KV/Put", request).await?;
    Ok(())
}

async fn call<Q, A>(channel: Channel, method: &'static str, request: Q) -> Result<A>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut client = Grpc::new(channel);
    client.ready().await?;
    let codec = ProstCodec::<Q, A>::default();
    let answer = client.unary(tonic::Request::new(request), PathAndQuery::from_static(method), codec).await?;
    Ok(answer.into_inner())
}
