//! The cases in which the gateway spoils answers: each decides whether the client knows when money may have moved.

use anyhow::{Context, Result};
use tercet_proto::canonical::EntryHasher;
use tercet_proto::reason::{Outcome, Reason, Retry};
use tercet_proto::refusal::DOMAIN;
use tercet_proto::v1;

use super::TRIES;
use super::adapter::{Finding, require};
use super::gateway::{Action, Code};
use super::protocol::Reply;
use super::stage::{Limits, PATIENT, Stage, payment, position, request};

/// For calls that are meant to run out of time.
const HASTY: Limits = Limits::of_ms(1_000, 400);

/// Requires that no attempt differs from the request.
fn unchanged(stage: &Stage<'_>, request: &v1::AppendRequest) -> Result<()> {
    let keys = |request: &v1::AppendRequest| -> Vec<String> {
        request.entries.iter().map(|entry| entry.key.clone()).collect()
    };
    for attempt in stage.gateway.attempts() {
        let (sent, given) = (keys(&attempt.request), keys(request));
        require!(sent == given, "the client was given the keys {given:?}, and has sent {sent:?}");
        require!(attempt.request == *request, "the client has changed the request with the keys {given:?}");
    }
    Ok(())
}

/// Lets the client append through the gateway, until at least one attempt has arrived there.
async fn scripted(stage: &Stage<'_>, request: &v1::AppendRequest, actions: &[Action]) -> Result<Reply> {
    for _ in 0..TRIES {
        stage.gateway.script(request, actions);
        let reply = stage.append(request).await?;
        if !stage.gateway.attempts().is_empty() {
            unchanged(stage, request)?;
            return Ok(reply);
        }
    }
    Err(Finding("the client sends nothing to its only endpoint".to_owned()).into())
}

/// The same with a new payment.
async fn pay(stage: &Stage<'_>, actions: &[Action]) -> Result<Reply> {
    scripted(stage, &request(vec![stage.next_payment()]), actions).await
}

/// The same for a script that forwards nothing, so that the history need not show it.
async fn pay_nowhere(stage: &Stage<'_>, actions: &[Action]) -> Result<Reply> {
    let request = request(vec![stage.next_payment()]);
    stage.gateway.script(&request, actions);
    let reply = stage.call("Append", &request).await?;
    unchanged(stage, &request)?;
    Ok(reply)
}

pub(super) async fn lost_answer(stage: &Stage<'_>) -> Result<()> {
    stage.connect_to_gateway(Limits { attempt: HASTY.deadline, ..PATIENT }).await?;
    for loss in [Action::BookAndClose, Action::BookAndStall] {
        let reply = pay(stage, &[loss, Action::Pass]).await?;
        require!(
            matches!(reply, Reply::Ok { .. }),
            "after {loss:?}, the client gave {reply} instead of asking again"
        );
    }
    Ok(())
}

pub(super) async fn time_out(stage: &Stage<'_>) -> Result<()> {
    stage.connect_to_gateway(HASTY).await?;
    let request = request(vec![stage.next_payment()]);
    let reply = scripted(stage, &request, &[Action::BookAndStall]).await?;
    // The payment is booked even if the gateway has not come to it yet, so that the history shows what a wrong answer costs.
    stage.cluster.observer().append(request).await.context("booking the stalled payment")?;
    require!(matches!(reply, Reply::Unknown { .. }), "a booked payment whose call timed out gave {reply}");
    Ok(())
}

pub(super) async fn refusal_after_loss(stage: &Stage<'_>) -> Result<()> {
    stage.connect_to_gateway(PATIENT).await?;
    // The first attempt is delayed, the second finds no cover, then the cover arrives and the first attempt is booked.
    stage.book_directly(vec![position("PREFUNDED", 0)]).await?;
    let delayed = request(vec![payment("delayed".to_owned(), "PREFUNDED", "AB", 500)]);
    let reply = scripted(stage, &delayed, &[Action::Withhold, Action::Pass]).await?;
    stage.book_directly(vec![payment("cover".to_owned(), "AB", "PREFUNDED", 500)]).await?;
    stage.cluster.observer().append(delayed).await.context("delivering the delayed attempt")?;
    require!(matches!(reply, Reply::Unknown { .. }), "LIMIT_EXCEEDED after a delayed attempt gave {reply}");

    for &reason in Reason::ALL {
        let refuse = Action::Refuse(reason);
        if reason.retry() != Retry::SameRequest {
            let reply = pay_nowhere(stage, &[refuse]).await?;
            require!(reply.is_refusal(reason), "{reason} as the only answer gave {reply}");
            let reply = pay_nowhere(stage, &[Action::Withhold, refuse]).await?;
            let is_right = match reason.settles_earlier_attempts() {
                true => reply.is_refusal(reason),
                false => matches!(reply, Reply::Unknown { .. }),
            };
            require!(is_right, "{reason} after a lost attempt gave {reply}");
        } else if reason != Reason::TransferRefused {
            // LIMIT_EXCEEDED settles nothing, so the result shows whether the attempt before counts as lost.
            let reply = pay_nowhere(stage, &[refuse, Action::Refuse(Reason::LimitExceeded)]).await?;
            let is_right = match reason.outcome() {
                Outcome::Definite => reply.is_refusal(Reason::LimitExceeded),
                Outcome::Unknown => matches!(reply, Reply::Unknown { .. }),
            };
            require!(is_right, "LIMIT_EXCEEDED after {reason} gave {reply}");
        }
    }

    stage.connect_to_gateway(HASTY).await?;
    let reply = pay(stage, &[Action::BookAndClose, Action::Refuse(Reason::NoLeader)]).await?;
    require!(
        matches!(reply, Reply::Unknown { .. }),
        "NO_LEADER until the deadline, after a lost answer, gave {reply}"
    );
    Ok(())
}

pub(super) async fn bare_status(stage: &Stage<'_>) -> Result<()> {
    stage.connect_to_gateway(PATIENT).await?;
    let codes = (1..=16).map(|code| Action::BookAndFail(Code::from_i32(code)));
    let names =
        [Action::BookAndName(DOMAIN, "OF_A_LATER_VERSION"), Action::BookAndName("proxy", "UNBALANCED")];
    for status in codes.chain(names) {
        let reply = pay(stage, &[status, Action::Refuse(Reason::PermissionDenied)]).await?;
        require!(
            matches!(reply, Reply::Unknown { .. }),
            "{status:?}, then a refusal that settles nothing, gave {reply}"
        );
    }
    Ok(())
}

pub(super) async fn former_epoch(stage: &Stage<'_>) -> Result<()> {
    const NEWEST: u64 = 3;
    stage.connect_to_gateway(PATIENT).await?;
    let reply = pay(stage, &[Action::InEpoch(NEWEST)]).await?;
    require!(matches!(reply, Reply::Ok { .. }), "a receipt of epoch {NEWEST} gave {reply}");
    let reply = pay(stage, &[Action::InEpoch(NEWEST - 1), Action::Refuse(Reason::PermissionDenied)]).await?;
    require!(matches!(reply, Reply::Unknown { .. }), "a receipt of a former epoch gave {reply}");
    for attempt in stage.gateway.attempts() {
        require!(attempt.epoch == NEWEST, "the client has seen epoch {NEWEST}, and sends {}", attempt.epoch);
    }
    Ok(())
}

pub(super) async fn foreign_answer(stage: &Stage<'_>) -> Result<()> {
    stage.connect_to_gateway(PATIENT).await?;
    let others = request(vec![stage.next_payment(), stage.next_payment()]);
    stage.book_directly(others.entries.clone()).await?;
    let receipts = stage.cluster.observer().append(others).await.context("the receipts of others")?.receipts;
    type Spoil = fn(&mut Vec<v1::Receipt>);
    let spoilt: [(&str, Spoil); 6] = [
        ("another first key", |receipts| receipts[0].key = "other".to_owned()),
        ("another last key", |receipts| receipts[1].key = "other".to_owned()),
        ("its keys in another order", |receipts| receipts.swap(0, 1)),
        ("another journal", |receipts| receipts.iter_mut().for_each(|one| one.journal = "other".to_owned())),
        ("too few receipts", |receipts| receipts.truncate(1)),
        ("no receipt", Vec::clear),
    ];
    for (what, spoil) in spoilt {
        let asked = request(vec![stage.next_payment(), stage.next_payment()]);
        // Apart from the one difference, it looks like the right answer.
        let mut receipts = receipts.clone();
        for (receipt, entry) in receipts.iter_mut().zip(&asked.entries) {
            receipt.key.clone_from(&entry.key);
            receipt.content_hash = EntryHasher::of(entry)?.content_hash().to_vec().into();
        }
        spoil(&mut receipts);
        stage.gateway.keep(v1::AppendResponse { receipts, ..Default::default() });
        let reply =
            scripted(stage, &asked, &[Action::AnswerKept, Action::Refuse(Reason::PermissionDenied)]).await?;
        require!(matches!(reply, Reply::Unknown { .. }), "an answer with {what} gave {reply}");
    }
    Ok(())
}
