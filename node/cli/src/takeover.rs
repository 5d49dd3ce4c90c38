//! `tercet takeover`: lets the remote site continue alone after the loss of the city.

use clap::{ArgGroup, Args};
use serde_json::json;
use tercet_proto::v1;

use super::approval::{ApprovalArgs, call};
use super::connect::EndpointArgs;
use super::exit::Failure;
use super::output::{Column, hex, print, table, utc};
use tercet_replica::data_dir::unhex;

/// Only a plan that is confirmed can be approved.
const APPROVAL: [&str; 2] = ["ask", "approved"];

/// Arguments of `tercet takeover`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("step").required(true).args(["plan", "confirm", "resume", "abort"])), after_help = "\
Examples:
  tercet takeover --endpoint 10.3.0.1:7201 --plan
  tercet takeover --endpoint 10.3.0.1:7201 --confirm 5f0c...

Ask the node at the remote site. Look at the plan first: it changes nothing, and says what would be given up. Whatever the city acknowledged
as class city and had not sent here yet stays on its disks. Until the city's nodes hear of the takeover they may go on; then they are fenced.

A node that was killed meanwhile goes on with --resume, unless the city answers again. With --abort it takes part again, as long as nothing is
fixed.")]
pub(crate) struct TakeoverArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// Shows what a takeover would rest on and give up
    #[arg(long, conflicts_with_all = APPROVAL)]
    plan: bool,
    /// Takes over as the plan with this hash says
    #[arg(long, value_name = "HASH")]
    confirm: Option<String>,
    /// Goes on with a takeover that was confirmed before. If its approval has expired, use --confirm with a new one
    #[arg(long, conflicts_with_all = APPROVAL)]
    resume: bool,
    /// Gives up a takeover that the node has stopped for
    #[arg(long, conflicts_with_all = APPROVAL)]
    abort: bool,
    /// Takes over although nodes of the city answer
    #[arg(long, requires = "confirm")]
    city_answers: bool,
    /// Gives up a node at this site, too: what only it holds of class geo is lost. With --plan, and then with --confirm
    #[arg(long, value_name = "NODE", conflicts_with_all = ["resume", "abort"])]
    without: Vec<String>,
    /// Gives up the end of a log that is damaged, where no node is left to restore it: keeps group GROUP up to entry INDEX. With --plan, and
    /// then with --confirm
    #[arg(long, value_name = "GROUP:INDEX", value_parser = loss, conflicts_with_all = ["resume", "abort"])]
    accept_loss: Vec<v1::AcceptedLoss>,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Plans, carries out or aborts a takeover.
///
/// # Errors
/// The node's refusal, or why it cannot be reached.
pub(crate) async fn takeover(args: TakeoverArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect_to_one()?;
    if args.plan {
        let request = v1::PlanTakeoverRequest { without: args.without, losses: args.accept_loss };
        let plan = client.plan_takeover(request).await?;
        return print(&if args.json { plan_json(&plan).to_string() } else { describe(&plan) });
    }
    if args.abort {
        client.abort_takeover().await?;
        return print(if args.json {
            "{}"
        } else {
            "the takeover is given up, and the node takes part again"
        });
    }
    let confirmed = args.confirm.as_deref().unwrap_or_default();
    let plan_hash =
        unhex(confirmed).ok_or_else(|| Failure::input("--confirm takes the hash that --plan has shown"))?;
    let request = v1::TakeoverRequest {
        plan_hash: plan_hash.into(),
        city_answers: args.city_answers,
        resume: args.resume,
        without: args.without,
        losses: args.accept_loss,
        approval: None,
    };
    if args.approval.asks(&args.endpoint, &client, vec![call("Takeover", &request)?]).await? {
        return Ok(());
    }
    let approval = args.approval.given()?.map(|(approval, _)| approval);
    let done = client.take_over(v1::TakeoverRequest { approval, ..request }).await?;
    print(&if args.json {
        json!({ "epoch": done.epoch, "record": hex(&done.record) }).to_string()
    } else {
        format!(
            "epoch {} has begun, and the node takes appends; what it acknowledges is on this site alone",
            done.epoch
        )
    })
}

fn loss(text: &str) -> Result<v1::AcceptedLoss, String> {
    let parsed =
        text.split_once(':').and_then(|(group, index)| Some((group.parse().ok()?, index.parse().ok()?)));
    let (group, after_index) = parsed.ok_or("it is a group and the last entry that is kept, as 0:499")?;
    Ok(v1::AcceptedLoss { group, after_index })
}

fn plan_json(plan: &v1::TakeoverPlan) -> serde_json::Value {
    let group = |group: &v1::TakeoverGroup| {
        json!({
            "group": group.group,
            "last_index": group.last_index,
            "committed_index": group.committed_index,
            "damaged": group.damaged,
            "intact_index": group.intact_index,
            "contact_us": group.contact_us,
            "geo_acked": group.geo_acked,
            "degrade_after_ms": group.degrade_after_ms,
            "degraded_since": group.degraded_since,
        })
    };
    let journal = |journal: &v1::TakeoverJournal| {
        json!({
            "journal": journal.journal,
            "group": journal.group,
            "seq": journal.seq,
            "chain_hash": hex(&journal.chain_hash),
        })
    };
    json!({
        "plan_hash": hex(&plan.plan_hash),
        "epoch": plan.epoch,
        "standing": plan.standing,
        "survivors": plan.survivors,
        "lost_zones": plan.lost_zones,
        "left_out": plan.left_out,
        "losses": plan.losses.iter().map(|loss| json!({ "group": loss.group, "after_index": loss.after_index })).collect::<Vec<_>>(),
        "signs_of_life": plan.signs_of_life,
        "groups": plan.groups.iter().map(group).collect::<Vec<_>>(),
        "journals": plan.journals.iter().map(journal).collect::<Vec<_>>(),
    })
}

/// Describes which entries of a group may be missing at this site.
fn missing(group: &v1::TakeoverGroup, left_out: &[String]) -> String {
    if let Some(intact) = group.intact_index {
        return format!(
            "its log has lost {}; if no node is left to restore it from, everything after entry {intact} has to be given up: --accept-loss {}:{intact}",
            group.damaged, group.group
        );
    }
    let geo = match (group.contact_us, group.degraded_since, group.degrade_after_ms) {
        (0, ..) => "no leader of the city has told how far class geo was acknowledged".to_owned(),
        (_, 0, 0) => "class geo: nothing is missing".to_owned(),
        (since, 0, after_ms) => {
            let until =
                since.saturating_add(i64::try_from(after_ms.saturating_mul(1_000)).unwrap_or(i64::MAX));
            format!("class geo: nothing is missing that was acknowledged before {}", utc(until))
        }
        (_, since, _) => {
            format!("class geo was degraded since entry {since}: nothing that was not degraded is missing")
        }
    };
    let geo = if left_out.is_empty() {
        geo
    } else {
        let names = left_out.join(", ");
        format!(
            "class geo: what was acknowledged after entry {} and only {names} holds is missing",
            group.geo_acked
        )
    };
    format!("{geo}; class city: what was acknowledged after entry {} may be missing", group.committed_index)
}

/// What a takeover would carry on and give up, in one line.
pub(super) fn outlook(plan: &v1::TakeoverPlan) -> String {
    let groups =
        plan.groups.iter().map(|group| format!("group {}: {}", group.group, missing(group, &plan.left_out)));
    let groups: Vec<String> = groups.collect();
    format!("{} would go on alone in epoch {}; {}", plan.survivors.join(", "), plan.epoch, groups.join("; "))
}

fn describe(plan: &v1::TakeoverPlan) -> String {
    let mut text = format!(
        "epoch {} would begin: {} goes on alone, zones {} are given up\n",
        plan.epoch,
        plan.survivors.join(", "),
        plan.lost_zones.join(", ")
    );
    if !plan.left_out.is_empty() {
        text += &format!("{} is given up, too\n", plan.left_out.join(", "));
    }
    if plan.standing != "member" {
        text += &format!("the node is {}: go on with --resume\n", plan.standing);
    }
    for group in &plan.groups {
        text += &format!(
            "group {}: {} entries are here; {}\n",
            group.group,
            group.last_index,
            missing(group, &plan.left_out)
        );
    }
    let columns = [Column::Text("journal"), Column::Number("entries"), Column::Text("chain hash")];
    let row =
        |one: &v1::TakeoverJournal| vec![one.journal.clone(), one.seq.to_string(), hex(&one.chain_hash)];
    if !plan.journals.is_empty() {
        text += &table(&columns, &plan.journals.iter().map(row).collect::<Vec<_>>());
        text.push('\n');
    }
    for sign in &plan.signs_of_life {
        text += &format!("NOT LOST: {sign}\n");
    }
    let without: String = plan.left_out.iter().map(|name| format!(" --without {name}")).collect();
    let losses = plan.losses.iter().map(|loss| format!(" --accept-loss {}:{}", loss.group, loss.after_index));
    let losses: String = losses.collect();
    text + &format!("to take over: tercet takeover --confirm {}{without}{losses}", hex(&plan.plan_hash))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Verb {
        #[command(flatten)]
        _args: TakeoverArgs,
    }

    /// Regression: `--resume --approved FILE` was accepted, and the new approval ignored.
    #[test]
    fn only_what_is_confirmed_takes_an_approval() {
        let parses = |step: &[&str], approval: &[&str]| {
            Verb::try_parse_from([&["takeover"], step, approval].concat()).is_ok()
        };
        for approval in [&["--approved", "asked"][..], &["--ask", "asked", "--reason", "why"]] {
            assert!(parses(&["--confirm", "5f"], approval));
            for step in ["--plan", "--resume", "--abort"] {
                assert!(parses(&[step], &[]) && !parses(&[step], approval), "{step} {approval:?}");
            }
        }
    }

    #[test]
    fn what_may_be_missing_is_said_with_its_premise() {
        let group = v1::TakeoverGroup { contact_us: 1_000_000, committed_index: 7, ..Default::default() };
        assert!(
            missing(&group, &[]).starts_with("class geo: nothing is missing; class city"),
            "{}",
            missing(&group, &[])
        );
        let adaptive = v1::TakeoverGroup { degrade_after_ms: 2_000, ..group.clone() };
        assert!(
            missing(&adaptive, &[]).contains("before 1970-01-01T00:00:03Z"),
            "{}",
            missing(&adaptive, &[])
        );
        let degraded = v1::TakeoverGroup { degraded_since: 5, ..adaptive };
        assert!(missing(&degraded, &[]).contains("degraded since entry 5"));
        assert!(missing(&v1::TakeoverGroup::default(), &[]).contains("no leader"));
        assert!(missing(&group, &["c2".into()]).contains("only c2 holds"));
    }
}
