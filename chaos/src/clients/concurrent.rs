//! The cases with many appends at once, which a client may combine with `AppendMany`: each must still get its own outcome.
//!
//! Invariant: no two payments of a round have the same right answer, so answers that are exchanged show.

use std::time::Duration;

use anyhow::Result;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_testbed::proxy::Endpoint::Clients;
use tercet_testbed::proxy::LinkFault;

use super::TRIES;
use super::adapter::require;
use super::gateway::{Action, Code, Many};
use super::links::reset;
use super::protocol::Reply;
use super::stage::{PATIENT, Stage, payment, position, replied, request};

/// The appends of a round.
const APPENDS: usize = 48;
/// A position without cover.
const UNFUNDED: &str = "UNFUNDED";
/// A key that is booked.
const TAKEN: &str = "taken";
const NEWEST_EPOCH: u64 = 3;
const POLL: Duration = Duration::from_millis(5);

/// How a call must end.
#[derive(Debug, Clone, Copy)]
enum Expected {
    Receipt,
    /// LIMIT_EXCEEDED, with its own amount as `short_by`.
    NoCover,
    /// The same, or unknown if an attempt was lost.
    NoCoverOrUnknown,
    /// KEY_CONFLICT, which settles lost attempts.
    Conflict,
    Unknown,
}

/// What a round with lost attempts has.
const WITH_LOSSES: [Expected; 4] =
    [Expected::Receipt, Expected::NoCoverOrUnknown, Expected::Receipt, Expected::Conflict];

impl Expected {
    /// A request that ends so.
    fn request(self, stage: &Stage<'_>, amount: i64) -> v1::AppendRequest {
        let (key, payer) = match self {
            Self::Receipt | Self::Unknown => (stage.next_payment().key, "CD"),
            Self::NoCover | Self::NoCoverOrUnknown => (stage.next_payment().key, UNFUNDED),
            Self::Conflict => (TAKEN.to_owned(), "EF"),
        };
        request(vec![payment(key, payer, "AB", amount)])
    }

    fn is_met_by(self, entry: &v1::Entry, reply: &Reply) -> Result<bool> {
        Ok(match (self, reply) {
            (Self::Receipt, Reply::Ok { response }) => {
                let receipts = replied::<v1::AppendResponse>(response, "AppendResponse")?.receipts;
                matches!(&receipts[..], [receipt] if receipt.key == entry.key)
            }
            (Self::NoCover | Self::NoCoverOrUnknown, Reply::Refused { metadata, .. }) => {
                reply.is_refusal(Reason::LimitExceeded)
                    && metadata.get("short_by") == Some(&entry.postings[0].amount.to_string())
            }
            (Self::Conflict, _) => reply.is_refusal(Reason::KeyConflict),
            (Self::NoCoverOrUnknown | Self::Unknown, Reply::Unknown { .. }) => true,
            _ => false,
        })
    }
}

/// Appends that are made at once.
struct Round {
    requests: Vec<v1::AppendRequest>,
    expected: Vec<Expected>,
}

impl Round {
    /// Repeats the pattern.
    fn of(stage: &Stage<'_>, pattern: &[Expected]) -> Self {
        let expected: Vec<Expected> = pattern.iter().copied().cycle().take(APPENDS).collect();
        let requests = expected.iter().zip(1..).map(|(expected, amount)| expected.request(stage, amount));
        Self { requests: requests.collect(), expected }
    }

    async fn run(&self, stage: &Stage<'_>, when: &str) -> Result<()> {
        self.judge(&stage.append_all(&self.requests, None).await?, when)
    }

    fn judge(&self, replies: &[Reply], when: &str) -> Result<()> {
        for ((request, expected), reply) in self.requests.iter().zip(&self.expected).zip(replies) {
            let entry = &request.entries[0];
            require!(
                expected.is_met_by(entry, reply)?,
                "{when}, the append of {} gave {reply:?}, where {expected:?} was due",
                entry.key
            );
        }
        Ok(())
    }
}

async fn prepare(stage: &Stage<'_>) -> Result<()> {
    stage.book_directly(vec![position(UNFUNDED, 0), payment(TAKEN.to_owned(), "CD", "AB", 1)]).await
}

/// A round of a new client through the gateway. The pattern has the actions for each request's attempts.
async fn through_gateway(stage: &Stage<'_>, many: Many, pattern: &[(Expected, &[Action])]) -> Result<()> {
    stage.connect_to_gateway(PATIENT).await?;
    let first = request(vec![stage.next_payment()]);
    stage.gateway.script(&first, &[Action::InEpoch(NEWEST_EPOCH)]);
    stage.book(first.entries, "without a fault").await?;

    let round = Round::of(stage, &pattern.iter().map(|&(expected, _)| expected).collect::<Vec<_>>());
    let actions = pattern.iter().map(|&(_, actions)| actions).cycle();
    stage.gateway.script_each(many, round.requests.iter().zip(actions));
    round.run(stage, &format!("with {many:?} for AppendMany")).await
}

pub(super) async fn answers(stage: &Stage<'_>) -> Result<()> {
    const PASS: Action = Action::InEpoch(NEWEST_EPOCH);
    const LOST: Action = Action::BookAndFail(Code::Unavailable);
    const DENIED: Action = Action::Refuse(Reason::PermissionDenied);
    prepare(stage).await?;
    // LIMIT_EXCEEDED settles nothing, so it shows that neither a definite refusal nor a neighbour's loss counts as a lost attempt.
    let each_its_own: [(Expected, &[Action]); 7] = [
        (Expected::Receipt, &[PASS]),
        (Expected::NoCover, &[PASS]),
        (Expected::Receipt, &[LOST, PASS]),
        (Expected::Unknown, &[LOST, DENIED]),
        (Expected::NoCover, &[Action::Refuse(Reason::Overloaded), PASS]),
        (Expected::NoCover, &[Action::Refuse(Reason::StreamAborted), PASS]),
        (Expected::Conflict, &[Action::Withhold, PASS]),
    ];
    through_gateway(stage, Many::Forward, &each_its_own).await?;
    let void = [Action::InEpoch(NEWEST_EPOCH - 1), DENIED];
    through_gateway(stage, Many::Forward, &[(Expected::Unknown, &void[..])]).await?;
    let refusals = [Reason::MethodUnknown, Reason::PermissionDenied, Reason::LevelRefused].map(Many::Refuse);
    for older in refusals.into_iter().chain([Many::Unimplemented]) {
        through_gateway(stage, older, &each_its_own[..2]).await?;
    }
    let passed: &[Action] = &[PASS];
    through_gateway(stage, Many::OmitFirstAnswer, &WITH_LOSSES.map(|expected| (expected, passed))).await
}

pub(super) async fn exchanged_answers(stage: &Stage<'_>) -> Result<()> {
    let passed: &[Action] = &[Action::InEpoch(NEWEST_EPOCH)];
    through_gateway(stage, Many::RotateAnswers, &[(Expected::Receipt, passed)]).await
}

/// Requires a round in which every refusal is definite. On a busy machine, an election may lose attempts of the rounds before it.
async fn undisturbed(stage: &Stage<'_>) -> Result<()> {
    const WHEN: &str = "without a fault";
    let round_with = |refused| Round::of(stage, &[Expected::Receipt, refused, Expected::Conflict]);
    for _ in 1..TRIES {
        let round = round_with(Expected::NoCoverOrUnknown);
        let replies = stage.append_all(&round.requests, None).await?;
        round.judge(&replies, WHEN)?;
        if !replies.iter().any(|reply| matches!(reply, Reply::Unknown { .. })) {
            return Ok(());
        }
    }
    round_with(Expected::NoCover).run(stage, WHEN).await
}

/// A round whose answers are slow. `fault` strikes when its first entry is booked, so that most answers are still on their way.
async fn interrupted(stage: &Stage<'_>, when: &str, fault: impl Future<Output = Result<()>>) -> Result<()> {
    let delay = Duration::from_millis(100);
    let slow = LinkFault::Slow { delay, jitter: Duration::ZERO, bytes_per_second: None };
    stage.set_links(Some(slow), |_, to| to == Clients);
    let (round, before) = (Round::of(stage, &WITH_LOSSES), stage.head().await?.seq);
    let strike = async {
        while stage.head().await?.seq == before {
            tokio::time::sleep(POLL).await;
        }
        fault.await
    };
    // A round that succeeds has booked an entry, so the wait ends.
    tokio::try_join!(round.run(stage, when), strike).map(drop)
}

pub(super) async fn links(stage: &Stage<'_>) -> Result<()> {
    prepare(stage).await?;
    let leader = stage.cluster.leader().await?.id;
    let mut followers_first = stage.nodes();
    followers_first.sort_by_key(|node| node.id == leader);
    let certs = stage.cluster.certs().map(|certs| certs.dir().to_owned());
    stage.connect_with(PATIENT.settings(followers_first, certs)).await?;
    stage.book(vec![stage.next_payment()], "without a fault").await?;
    Box::pin(undisturbed(stage)).await?;

    let breaking = async {
        reset(stage).await;
        Ok(())
    };
    Box::pin(interrupted(stage, "with the connections reset", breaking)).await?;
    let leader = [stage.cluster.leader().await?.clone()];
    let kill = async { anyhow::Ok(stage.cluster.kill(&leader)?) };
    Box::pin(interrupted(stage, "with the leader killed", kill)).await
}
