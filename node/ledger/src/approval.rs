//! What other people have to approve before it is done. Pure.
//!
//! Whoever wants something done writes it down (`--ask FILE`). Others read the file and sign its bytes (`tercet approval sign`). Then the call is
//! made with the file and the signatures. The access table says how many people are needed for what.
//!
//! ```json
//! {
//!   "calls": [{ "call": "ChangeMember", "request": { "node": "b2", "change": "CHANGE_REMOVE" } }],
//!   "cluster": "5f0c...", "epoch": 1,
//!   "requester": "human/li.wei", "reason": "its disk has died",
//!   "expires": "2026-12-23T20:00:00Z", "nonce": "0f3a..."
//! }
//! ```
//!
//! Invariants: an approval is for the calls in its file and nothing else, in one cluster and epoch; nobody counts twice, and the requester never
//! does; programs neither ask nor approve.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_proto::json::{self, JsonError};
use tercet_proto::tls::Who;

use crate::access::{Act, Counts, Table};

/// An approval is valid for this long after it was asked for.
pub const LASTS: SignedDuration = SignedDuration::from_hours(4);
/// The requester's clock may be this far ahead.
const CLOCK_ERROR: SignedDuration = SignedDuration::from_hours(1);
/// The length of a nonce in hex.
const NONCE_CHARS: usize = 32;
/// The largest file. With the signatures it fits into an entry of the audit.
pub const ASKED_BYTES_MAX: usize = 44 << 10;
/// The most calls in it: a member of so many groups.
pub const CALLS_MAX: usize = 256;
/// In the metadata of a refusal: the operation by which this approved call was made before.
pub const DONE: &str = "done";
/// Operations whose description begins so may impose faults.
pub const DRILL: &str = "drill ";

/// A call of the Admin service, as people read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// The method.
    pub call: String,
    /// The request, as protobuf JSON with bytes in hex.
    pub request: Value,
}

impl Call {
    /// Describes a call by its encoded request.
    ///
    /// # Errors
    /// There is no such method, or it is not its request.
    pub fn of(method: &str, request: &[u8]) -> Result<Self, JsonError> {
        let mut described = json::describe(request, &format!("tercet.v1.{method}Request"))?;
        if let Value::Object(fields) = &mut described {
            // The approval is not about itself. An operation's number is random, and a table is approved as a whole.
            fields.remove("approval");
            match method {
                "SetOperation" => drop(fields.remove("id")),
                "SetAccess" => drop(fields.remove("follows")),
                // The node writes these names, from the approval itself.
                "Takeover" => drop(fields.remove("confirmers")),
                _ => {}
            }
        }
        Ok(Self { call: method.to_owned(), request: described })
    }

    /// The form in which one line of an approval covers this change of a member once in each group. None: it is another call.
    #[must_use]
    pub fn in_every_group(&self) -> Option<Self> {
        let mut request = self.request.as_object().filter(|_| self.call == "ChangeMember")?.clone();
        request.insert("group".into(), "all".into());
        Some(Self { call: self.call.clone(), request: request.into() })
    }

    /// What a role has to allow to whoever makes or approves the call.
    #[must_use]
    pub fn act(&self) -> Act {
        if self.call == "SetAccess" { Act::Secure } else { Act::Operate }
    }

    /// How many other people have to approve it.
    #[must_use]
    pub fn needs(&self, counts: &Counts) -> usize {
        let text = |field: &str| self.request[field].as_str().unwrap_or_default();
        match self.call.as_str() {
            "Takeover" | "WriteOffHistory" => counts.takeover,
            "SetAccess" => counts.access,
            "SetPolicy" => counts.policy,
            // One that lasts no time is an end.
            "SetOperation" if text("what").starts_with(DRILL) && !self.request["lastsMs"].is_null() => {
                counts.drills
            }
            "ChangeMember"
                if self.request["force"] == true
                    || matches!(text("change"), "CHANGE_REMOVE" | "CHANGE_REPLACE") =>
            {
                counts.members
            }
            _ => 0,
        }
    }
}

/// What somebody asks others to approve: the content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Asked {
    /// What is to be done. Each call once.
    pub calls: Vec<Call>,
    /// The cluster's id.
    pub cluster: String,
    /// The cluster's epoch.
    pub epoch: u64,
    /// Who asks, and will make the calls.
    pub requester: String,
    /// Why.
    pub reason: String,
    /// When the approval ends, as RFC 3339 has it.
    pub expires: String,
    /// A random number in hex.
    pub nonce: String,
}

/// Where and when an approval is used.
#[derive(Debug, Clone)]
pub struct Here {
    /// The cluster's id.
    pub cluster: String,
    /// The cluster's epoch.
    pub epoch: u64,
    /// The time, in microseconds since 1970.
    pub now_us: i64,
}

impl Asked {
    /// Reads a file.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > ASKED_BYTES_MAX {
            return Err(format!("it has {} bytes, and may have {ASKED_BYTES_MAX}", text.len()));
        }
        let asked: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if !matches!(asked.requester.parse(), Ok(Who::Human(_))) {
            return Err(format!("{} is no person: programs cannot ask for an approval", asked.requester));
        }
        let is_hex = |c: u8| matches!(c, b'0'..=b'9' | b'a'..=b'f');
        if asked.nonce.len() != NONCE_CHARS || !asked.nonce.bytes().all(is_hex) {
            return Err(format!("nonce: it is not {NONCE_CHARS} hex digits"));
        }
        if !(1..=CALLS_MAX).contains(&asked.calls.len()) {
            return Err(format!("calls: there are {}, and may be 1 to {CALLS_MAX}", asked.calls.len()));
        }
        asked.expires_us()?;
        Ok(asked)
    }

    /// When the approval ends, in microseconds since 1970.
    ///
    /// # Errors
    /// It is no time.
    pub fn expires_us(&self) -> Result<i64, String> {
        let time = self.expires.parse::<Timestamp>();
        time.map(|time| time.as_second() * 1_000_000).map_err(|error| format!("expires: {error}"))
    }

    /// Whether the people who have signed are enough for all the calls.
    ///
    /// # Errors
    /// Why not.
    pub fn judge(&self, here: &Here, table: &Table, signers: &[Who]) -> Result<(), String> {
        if self.cluster != here.cluster {
            return Err("the approval is for another cluster".into());
        }
        if self.epoch != here.epoch {
            return Err(format!(
                "the approval is for epoch {}, and the cluster is in epoch {}",
                self.epoch, here.epoch
            ));
        }
        let left_us = self.expires_us()? - here.now_us;
        if left_us <= 0 {
            return Err(format!("the approval has expired at {}: ask again", self.expires));
        }
        if i128::from(left_us) > (LASTS + CLOCK_ERROR).as_micros() {
            return Err(format!("an approval lasts {} hours at most", LASTS.as_hours()));
        }
        self.calls.iter().try_for_each(|call| self.judge_call(call, table, signers))
    }

    fn judge_call(&self, call: &Call, table: &Table, signers: &[Who]) -> Result<(), String> {
        let needed = call.needs(table.approvals());
        let requester = self.requester.parse::<Who>()?;
        if !table.allows(&requester, call.act()) {
            return Err(format!("the access table does not let {requester} call {} at all", call.call));
        }
        let may = |who: &&Who| matches!(who, Who::Human(_)) && table.allows(who, call.act());
        let people: BTreeSet<String> = signers.iter().filter(may).map(|who| table.person(who)).collect();
        let others = people.iter().filter(|person| **person != table.person(&requester)).count();
        if others >= needed {
            return Ok(());
        }
        let signed: Vec<String> = signers.iter().map(ToString::to_string).collect();
        let role = if call.act() == Act::Secure { "security-admin" } else { "operator" };
        Err(format!(
            "{} needs the approval of {needed} other people who are {role}, and has that of {others} (signed by {})",
            call.call,
            if signed.is_empty() { "nobody".to_owned() } else { signed.join(", ") }
        ))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use serde_json::json;
    use tercet_proto::v1;
    use tercet_proto::v1::change_member_request::Change;

    use super::*;

    const TABLE: &str = r#"
        grants = [
            { who = "human/li.wei", roles = ["operator"] },
            { who = "human/wang.fang", roles = ["operator"] },
            { who = "human/zhao.min", roles = ["operator"] },
            { who = "human/zhao.min-night", roles = ["operator"], person = "human/zhao.min" },
            { who = "human/sun", roles = ["security-admin"] },
            { who = "human/qian", roles = ["security-admin"] },
            { who = "svc/robot", roles = ["operator"] },
        ]
    "#;
    const NOW_US: i64 = 1_800_000_000_000_000;

    fn asked(calls: Vec<Call>) -> Asked {
        let expires = Timestamp::from_microsecond(NOW_US).unwrap() + LASTS;
        Asked {
            calls,
            cluster: "c".into(),
            epoch: 1,
            requester: "human/li.wei".into(),
            reason: "why".into(),
            expires: expires.to_string(),
            nonce: "0".repeat(NONCE_CHARS),
        }
    }

    fn here() -> Here {
        Here { cluster: "c".into(), epoch: 1, now_us: NOW_US }
    }

    fn takeover() -> Call {
        let request = v1::TakeoverRequest { plan_hash: vec![7; 2].into(), ..Default::default() };
        Call::of("Takeover", &request.encode_to_vec()).unwrap()
    }

    #[test]
    fn a_call_reads_as_its_request() {
        assert_eq!(takeover().request, json!({ "planHash": "0707" }));
        let request = v1::SetOperationRequest { id: 9, what: "drill a".into(), ..Default::default() };
        let call = Call::of("SetOperation", &request.encode_to_vec()).unwrap();
        assert_eq!(call.request, json!({ "what": "drill a" }));
    }

    #[test]
    fn only_what_weakens_the_cluster_needs_others() {
        let member = |change: Change, force| {
            let request = v1::ChangeMemberRequest { change: change.into(), force, ..Default::default() };
            Call::of("ChangeMember", &request.encode_to_vec()).unwrap().needs(&Counts::default())
        };
        assert_eq!((member(Change::Add, false), member(Change::Promote, false)), (0, 0));
        assert_eq!((member(Change::Add, true), member(Change::Remove, false)), (1, 1));
        assert_eq!((member(Change::Replace, false), takeover().needs(&Counts::default())), (1, 2));
        let operation = |request| Call { call: "SetOperation".into(), request }.needs(&Counts::default());
        assert_eq!(operation(json!({ "what": "drill zone-loss", "lastsMs": "30000" })), 1);
        assert_eq!(operation(json!({ "what": "drill zone-loss" })), 0, "anybody may end it");
        assert_eq!(operation(json!({ "what": "switchover to zone b", "lastsMs": "30000" })), 0);
    }

    #[test]
    fn nobody_counts_twice_and_the_requester_never_does() {
        let table = Table::parse(TABLE).expect("valid");
        let judge = |asked: Asked, signers: &[&str]| {
            let signers: Vec<Who> = signers.iter().map(|who| who.parse().unwrap()).collect();
            asked.judge(&here(), &table, &signers)
        };
        let takeover = || asked(vec![takeover()]);
        assert_eq!(judge(takeover(), &["human/wang.fang", "human/zhao.min"]), Ok(()));
        for signers in [
            &[][..],
            &["human/wang.fang"],
            &["human/wang.fang", "human/li.wei"],
            &["human/wang.fang", "human/wang.fang"],
            &["human/zhao.min", "human/zhao.min-night"],
            &["human/wang.fang", "svc/robot"],
            &["human/wang.fang", "human/sun"],
        ] {
            let why = judge(takeover(), signers).expect_err("too few");
            assert!(why.contains("needs the approval of 2"), "{signers:?}: {why}");
        }
        let access = Call { call: "SetAccess".into(), request: json!({}) };
        let access = Asked { requester: "human/sun".into(), ..asked(vec![access]) };
        assert!(
            judge(access.clone(), &["human/wang.fang"]).is_err(),
            "an operator does not change the table"
        );
        assert_eq!(judge(access, &["human/qian"]), Ok(()));
    }

    #[test]
    fn an_approval_is_for_one_cluster_epoch_and_time() {
        let table = Table::parse(TABLE).expect("valid");
        let signers: Vec<Who> =
            ["human/wang.fang", "human/zhao.min"].iter().map(|who| who.parse().unwrap()).collect();
        let judge = |here: Here| asked(vec![takeover()]).judge(&here, &table, &signers);
        assert_eq!(judge(here()), Ok(()));
        assert!(judge(Here { cluster: "d".into(), ..here() }).is_err());
        assert!(judge(Here { epoch: 2, ..here() }).is_err());
        assert!(judge(Here { now_us: NOW_US + 4 * 3_600_000_000, ..here() }).is_err(), "expired");
        assert!(judge(Here { now_us: NOW_US - 2 * 3_600_000_000, ..here() }).is_err(), "it lasts too long");
    }

    #[test]
    fn a_file_that_was_written_by_hand_is_read_with_care() {
        let good = serde_json::to_value(asked(vec![takeover()])).unwrap();
        assert!(Asked::parse(&good.to_string()).is_ok());
        for (field, value) in [
            ("requester", json!("svc/robot")),
            ("nonce", json!("../../x")),
            ("calls", json!([])),
            ("expires", json!("tomorrow")),
            ("more", json!(1)),
        ] {
            let mut wrong = good.clone();
            wrong[field] = value;
            assert!(Asked::parse(&wrong.to_string()).is_err(), "{field}");
        }
    }

    #[test]
    fn a_requester_does_not_approve_under_another_name() {
        let table = Table::read(
            r#"grants = [
                { who = "human/*", roles = ["operator"] },
                { who = "human/a-night", roles = ["operator"], person = "human/a" },
                { who = "human/a-tablet", roles = ["operator"], person = "human/a-night" },
                { who = "human/b", roles = ["operator"], person = "human/b-night" },
                { who = "human/b-night", roles = ["operator"], person = "human/b" },
            ]"#,
        );
        let table = table.expect("a table");
        let names = ["human/a", "human/a-night", "human/a-tablet", "human/b", "human/b-night"];
        for (requester, signer) in names.into_iter().flat_map(|one| names.map(|other| (one, other))) {
            let policy = Call { call: "SetPolicy".into(), request: json!({}) };
            let asked = Asked { requester: requester.into(), ..asked(vec![policy]) };
            let is_approved = asked.judge(&here(), &table, &[signer.parse().unwrap()]).is_ok();
            assert_eq!(is_approved, requester[..7] != signer[..7], "{requester}, signed by {signer}");
        }
    }

    #[test]
    fn each_kind_of_call_has_its_own_count() {
        let counts = Counts { takeover: 1, members: 2, policy: 3, access: 4, drills: 5 };
        let request = json!({ "force": true, "what": "drill a", "lastsMs": "1" });
        let needs = |call: &str| Call { call: call.into(), request: request.clone() }.needs(&counts);
        let calls = ["Takeover", "ChangeMember", "SetPolicy", "SetAccess", "SetOperation", "RaiseLevel"];
        assert_eq!(calls.map(needs), [1, 2, 3, 4, 5, 0]);
        assert_eq!(Counts::default(), Counts { takeover: 2, members: 1, policy: 1, access: 1, drills: 1 });
    }

    #[test]
    fn the_requester_and_the_signers_need_the_role_for_every_call() {
        let table = Table::parse(TABLE).expect("valid");
        let signers = ["human/wang.fang", "human/zhao.min"].map(|who| who.parse().unwrap());
        let by_admin = Asked { requester: "human/sun".into(), ..asked(vec![takeover()]) };
        assert!(by_admin.judge(&here(), &table, &signers).expect_err("no operator").contains("at all"));
        let both = asked(vec![Call { call: "SetPolicy".into(), request: json!({}) }, takeover()]);
        assert_eq!(both.judge(&here(), &table, &signers), Ok(()));
        assert!(both.judge(&here(), &table, &signers[..1]).is_err(), "enough for the first call only");
    }

    #[test]
    fn a_file_has_a_limit_of_bytes_and_of_calls() {
        let parse = |asked: Asked| Asked::parse(&serde_json::to_string(&asked).unwrap());
        assert!(parse(asked(vec![takeover(); CALLS_MAX])).is_ok());
        assert!(parse(asked(vec![takeover(); CALLS_MAX + 1])).is_err());
        assert!(parse(Asked { reason: " ".repeat(ASKED_BYTES_MAX), ..asked(vec![takeover()]) }).is_err());
    }
}
