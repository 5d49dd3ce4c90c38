//! Tercet's wire contract: the `tercet.v1` services, the canonical bytes, the reasons of refusals, the topology and the
//! Rust client.
//!
//! This crate is one of the two lowest layers: it knows neither Raft nor storage. Everything that crosses a process boundary is
//! defined here and nowhere else.
//!
//! | module | purpose |
//! |---|---|
//! | [`v1`] | types, clients and servers generated from `proto/tercet/v1/*.proto` |
//! | [`health`] | the same for gRPC's standard health service |
//! | [`reason`], [`refusal`] | the reasons for refusals, as data (`ERRORS.md`) |
//! | [`canonical`] | the bytes that are stored and hashed (`WIRE.md`) |
//! | [`limits`] | every size limit of the data model |
//! | [`text`] | escapes hidden characters in text from other people |
//! | [`topology`] | sites, zones, nodes; the failures that a topology survives; Raft's timing |
//! | [`json`] | protobuf JSON, one message per line |
//! | [`client`] | the client, which follows the leader and repeats requests safely |
//! | [`roles`] | a node's role and standing, as enums |
//! | [`views`] | what the nodes' own views say together: who leads, who is missed |
//! | [`money`] | amounts as people write and read them |
//! | [`tls`] | mutual TLS: who a process is, and its certificates |

pub mod canonical;
#[doc(hidden)]
pub mod census;
pub mod client;
mod codec;
pub mod json;
pub mod limits;
mod many;
pub mod money;
pub mod reason;
pub mod refusal;
pub mod roles;
#[doc(hidden)]
pub mod submission;
pub mod text;
pub mod tls;
pub mod topology;
pub mod views;

/// Generated from `proto/tercet/v1/*.proto`, which contains the documentation.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::cast_possible_truncation, clippy::large_futures)]
pub mod v1 {
    pub use crate::many::AppendManyRequest;

    include!("generated/tercet.v1.rs");
}

/// gRPC's standard health service, generated from `proto/grpc/health/v1/health.proto`.
#[allow(missing_docs, unreachable_pub, clippy::all)]
pub mod health {
    include!("generated/grpc.health.v1.rs");

    /// The encoded `google.protobuf.FileDescriptorSet` of this service.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/health_v1.bin");
}

/// The encoded `google.protobuf.FileDescriptorSet` that [`v1`] was generated from, imports and comments included.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("generated/tercet_v1.bin");
