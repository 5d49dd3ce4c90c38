//! Uses every public Rust item of every release. Nothing here runs: if an item is gone, this does not compile.

#![allow(warnings, clippy::all, reason = "generated code that is only compiled")]

use {tercet_node as node, tercet_proto as proto, tercet_storage as storage, tercet_testbed as testbed};

/// Stands for any value of a type.
fn of<T>() -> T {
    unreachable!("the items are only compiled")
}

/// Demands a type of a value.
fn is<T>(_: T) {}

include!("../../fixtures/node_items.in");
