//! The paths of commit 0160162 whose items have moved. This does not compile if one is lost.

#![expect(unused_imports, reason = "that they resolve is what is checked")]

use tercet_node::exposure::ranked;
use tercet_node::groups::{Groups, Quarantine, Standing};
use tercet_node::identity::PROTOCOL_VERSION;
use tercet_node::node::now_us;
use tercet_node::raft::gate::{Lacking, ProofPart, Release};
use tercet_node::raft::group::GroupParams;
use tercet_node::raft::network::peers::MESSAGE_BYTES_MAX;
use tercet_node::raft::network::transport::{CarriedAnswers, Carrier, Way};
use tercet_node::raft::proposer::Clock;
use tercet_node::reader::{Original, Originals, Reader, journal_not_found};
use tercet_node::repair::judge::{Answer, Held, Lost, Why, is_another_leaders, judge};
use tercet_node::repair::{answer, describe, is_held_back};
use tercet_node::rpc::append::{append, create_journal, group_of_journal};
use tercet_node::rpc::read::{
    Entries, consistency, get_balances, get_entry, get_journal, list_journals, read, tail,
};
use tercet_node::rpc::route::{Effect, Local, REQUEST_TIMEOUT, route};
use tercet_node::rpc::{Caller, LEADER, LEADER_ID};
use tercet_node::scrub::Scrubbed;
use tercet_node::server::geo_policy;
use tercet_node::telemetry::{Metrics, resident_bytes};
use tercet_node::{regime, repair::judge::Verdict as RepairVerdict};
use tercet_storage::log::recover::{Finding, LostRecord, NamedRecord, RotReason, Verdict};

#[test]
fn constants_that_moved_keep_their_values() {
    assert_eq!((PROTOCOL_VERSION, LEADER, LEADER_ID), (1, "tercet-leader", "tercet-leader-id"));
}
