//! `tercet takeover`: lets the nodes that are left continue without a majority of the voters.

use clap::{ArgGroup, Args};
use serde_json::json;
use tercet_datadir::data_dir::unhex;
use tercet_proto::refusal::Cause;
use tercet_proto::roles::Standing;
use tercet_proto::v1;

use crate::common::advice::advised_for;
use crate::common::approvals::{ApprovalArgs, call};
use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::{Column, hex, print, table, utc};
use crate::recovery::abandoned::login_name;
use crate::recovery::premises::{self, PREMISES};

/// Only a plan that is confirmed can be approved.
const APPROVAL: [&str; 2] = ["ask", "approved"];

/// Where the entries that a takeover gives up can still be found.
const SALVAGE: &str = "what is missing may be on the lost nodes' disks, and in the backup if there is one. Keep both: after the takeover, \
                       `tercet salvage` lists it from the directories, and with --from URL from the backup";

/// The survivors cannot know of a table that never reached them, so a person has to.
const ACCESS: &str = "the survivors may lack the current access table, and then a key that it denies works again. Get that table from a \
                      security-admin, who runs `tercet access apply FILE` with it right after the takeover";

const WAITS: &str = "import, delivery and the ends of sessions wait until the old logs are salvaged";

/// Arguments of `tercet takeover`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("step").required(true).args(["plan", "confirm", "resume", "abort", "destroyed"])), after_help = "\
Examples:
  tercet takeover --endpoint 10.3.0.1:7201 --plan
  tercet takeover --endpoint 10.3.0.1:7201 --confirm 5f0c...

Start every node that is left, and ask one of them: usually the one at the remote site, but any voter, learner or fenced node with a whole log
will do. Look at the plan first: it changes nothing, and says what would be given up. Whatever only the lost nodes hold stays on their disks.
Until they hear of the takeover they may go on; then they are fenced.

A node that was killed meanwhile goes on with --resume, unless the city answers again. With --abort it takes part again, as long as nothing is
fixed.")]
pub(crate) struct TakeoverArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// Shows what a takeover would rest on and give up
    #[arg(long, visible_alias = "dry-run", conflicts_with_all = APPROVAL)]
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
    /// Ends the alarm about a node that a takeover has given up, and that will never run again
    #[arg(long, value_name = "NODE", conflicts_with_all = ["without", "accept_loss"])]
    destroyed: Vec<String>,
    /// Takes over although nodes that would be given up answer
    #[arg(long, requires = "confirm")]
    city_answers: bool,
    /// Gives up this node, too: what only it holds is lost, of class geo as well. With --plan, and then with --confirm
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
        let request = v1::PlanTakeoverRequest { without: args.without.clone(), losses: args.accept_loss };
        let plan = client.plan_takeover(request).await?;
        return print(&if args.json { plan_json(&plan).to_string() } else { describe(&plan, &args.without) });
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
        destroyed: args.destroyed.clone(),
        confirmers: Vec::from_iter(
            (args.confirm.is_some() && args.endpoint.certs().is_none()).then(login_name),
        ),
    };
    if args.approval.asks(&args.endpoint, &client, vec![call("Takeover", &request)?]).await? {
        return Ok(());
    }
    let approval = args.approval.given()?.map(|(approval, _)| approval);
    let done = client.take_over(v1::TakeoverRequest { approval, ..request }).await.map_err(|error| {
        // An unknown outcome keeps no facts of the last refusal. Resuming gives them again.
        let may_have_begun = !error.is_definite() && args.destroyed.is_empty();
        let mut failure = Failure::from(error);
        if may_have_begun {
            failure.message = advised_for(&failure.message, Cause::TakeoverBegun);
        }
        failure
    })?;
    // The plan's hash does not cover its line about clearing, which a survivor's restart changes.
    let waits = client.recovery().await.ok().map(|recovery| {
        let is_open = |history: &&v1::AbandonedHistory| history.state() == v1::abandoned_history::State::Open;
        recovery.histories.iter().filter(is_open).any(|history| history.presumed_by.is_empty())
    });
    print(&if args.json {
        json!({ "epoch": done.epoch, "record": hex(&done.record), "clearing_waits": waits }).to_string()
    } else if args.destroyed.is_empty() {
        let clearing = match waits {
            Some(true) => WAITS,
            Some(false) => "it goes on at once",
            None => "`tercet recovery status` says whether it goes on",
        };
        format!(
            "epoch {} has begun, and the node takes appends; each receipt says which zones hold its entry\nclearing: {clearing}",
            done.epoch
        )
    } else {
        format!("no alarm is raised about {} any more", args.destroyed.join(", "))
    })
}

fn loss(text: &str) -> Result<v1::AcceptedLoss, String> {
    let parsed =
        text.split_once(':').and_then(|(group, index)| Some((group.parse().ok()?, index.parse().ok()?)));
    let (group, after_index) = parsed.ok_or("it is a group and the last entry that is kept, as 0:499")?;
    Ok(v1::AcceptedLoss { group, after_index })
}

fn plan_json(plan: &v1::TakeoverPlan) -> serde_json::Value {
    let log = |log: &v1::TakeoverLog| json!({ "node": log.node, "last_term": log.last_term, "last_index": log.last_index, "survives": log.survives });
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
            "unexplained_gap": group.unexplained_gap,
            "logs": group.logs.iter().map(log).collect::<Vec<_>>(),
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
        "now_us": plan.now_us,
        "lost_epoch": plan.lost_epoch,
        "nothing_missing": plan.nothing_missing,
        "city_journals": plan.city_journals,
        "premises": PREMISES,
        "salvage": SALVAGE,
        "access": ACCESS,
        "groups": plan.groups.iter().map(group).collect::<Vec<_>>(),
        "journals": plan.journals.iter().map(journal).collect::<Vec<_>>(),
    })
}

/// Describes which entries of a group the survivors may lack.
fn missing(group: &v1::TakeoverGroup, plan: &v1::TakeoverPlan) -> String {
    if let Some(intact) = group.intact_index {
        return format!(
            "its log has lost {}; if no node is left to restore it from, everything after entry {intact} has to be given up: --accept-loss {}:{intact}",
            group.damaged, group.group
        );
    }
    if !plan.left_out.is_empty() {
        let (after, names) = (group.committed_index, plan.left_out.join(", "));
        return format!(
            "every class: what was acknowledged after entry {after} may be missing, also of class geo, which may rest on {names}"
        );
    }
    let geo = match (group.contact_us, group.degraded_since, group.degrade_after_ms) {
        (0, ..) => "class geo: anything may be missing, for no leader of the city has told how far it was acknowledged".to_owned(),
        (since, ..) if group.unexplained_gap => {
            format!("class geo: what was acknowledged after {} may be missing", utc(since))
        }
        (since, 0, 0) => format!(
            "class geo: nothing is missing that was acknowledged before {}, but ALL LATER ENTRIES ARE if the city has gone on with \
             `tercet policy set --site-lost`, which this site cannot know",
            utc(since)
        ),
        (since, 0, after_ms) => {
            let until =
                since.saturating_add(i64::try_from(after_ms.saturating_mul(1_000)).unwrap_or(i64::MAX));
            format!("class geo: nothing is missing that was acknowledged before {}", utc(until))
        }
        (_, since, _) => {
            format!("class geo was degraded since entry {since}: nothing that was not degraded is missing")
        }
    };
    format!("{geo}; class city: what was acknowledged after entry {} may be missing", group.committed_index)
}

/// Whether clearing goes on after the takeover.
fn clearing(plan: &v1::TakeoverPlan) -> String {
    if plan.nothing_missing {
        "nothing is missing if the premises hold, so it goes on at once. Whoever confirms or approves this plan states that they hold".into()
    } else if plan.city_journals.is_empty() {
        WAITS.into()
    } else {
        format!("{WAITS}; these journals have class city: {}", plan.city_journals.join(", "))
    }
}

/// The last contact of a group, and what is known of the time since.
fn contact(group: &v1::TakeoverGroup, plan: &v1::TakeoverPlan) -> String {
    let last = premises::last_contact(group.contact_us, (plan.now_us, "this plan"));
    // Without a whole site no time since then is accounted for.
    if plan.left_out.is_empty() { format!("{last}; {}", premises::gap(group.unexplained_gap)) } else { last }
}

/// Compares the logs of the nodes that answer. None: no other one does.
fn compare(group: &v1::TakeoverGroup, asked: &str) -> Option<String> {
    let [most, _, ..] = group.logs.as_slice() else { return None };
    let ends: Vec<String> =
        group.logs.iter().map(|log| format!("{} through entry {}", log.node, log.last_index)).collect();
    let end = |log: &v1::TakeoverLog| (log.last_term, log.last_index);
    let own = group.logs.iter().find(|log| log.node == asked).map(end);
    let verdict = match most.survives {
        _ if own == Some(end(most)) => format!("none holds more than {asked}"),
        true => format!("{} holds more than {asked}, and its log is carried on", most.node),
        false => format!("{} holds more than the survivors, and that is given up", most.node),
    };
    Some(format!("{verdict} ({})", ends.join(", ")))
}

/// What a takeover would carry on and give up, in one line.
pub(crate) fn outlook(plan: &v1::TakeoverPlan) -> String {
    let groups = plan.groups.iter().map(|group| format!("group {}: {}", group.group, missing(group, plan)));
    let groups: Vec<String> = groups.collect();
    let (survivors, groups) = (plan.survivors.join(", "), groups.join("; "));
    format!("{survivors} would go on alone in epoch {}; {groups}; provided that {PREMISES}", plan.epoch)
}

/// The plan for people. `without` are the nodes that they have given up by name.
fn describe(plan: &v1::TakeoverPlan, without: &[String]) -> String {
    let go_on = if plan.survivors.len() == 1 { "goes on alone" } else { "go on together" };
    let mut text = format!("epoch {} would begin: {} {go_on}", plan.epoch, plan.survivors.join(", "));
    if !plan.lost_zones.is_empty() {
        text += &format!(", zones {} are given up", plan.lost_zones.join(", "));
    }
    text.push('\n');
    if !plan.left_out.is_empty() {
        text += &format!(
            "{} {} given up, too\n",
            plan.left_out.join(", "),
            if plan.left_out.len() == 1 { "is" } else { "are" }
        );
    }
    if plan.lost_epoch > 0 {
        text += &format!(
            "the survivors are fenced: everything that was acknowledged since epoch {} began, at {}, is missing\n",
            plan.lost_epoch,
            utc(plan.lost_epoch_began_us)
        );
    } else if plan.standing() != Some(Standing::Member) {
        text += &format!("the node is {}: go on with --resume\n", plan.standing);
    }
    for group in &plan.groups {
        let held = format!("{} entries are here; {}", group.last_index, missing(group, plan));
        for line in [Some(held), compare(group, &plan.node), Some(contact(group, plan))].into_iter().flatten()
        {
            text += &format!("group {}: {line}\n", group.group);
        }
    }
    text += &format!(
        "premises: {PREMISES}\nclearing: {}\nsalvage: {SALVAGE}\naccess: {ACCESS}\n",
        clearing(plan)
    );
    let columns = [Column::Text("journal"), Column::Number("entries"), Column::Text("chain hash")];
    let row =
        |one: &v1::TakeoverJournal| vec![one.journal.clone(), one.seq.to_string(), hex(&one.chain_hash)];
    if !plan.journals.is_empty() {
        if plan.survivors.len() > 1 {
            text += &format!("as far as {} has applied them:\n", plan.node);
        }
        text += &table(&columns, &plan.journals.iter().map(row).collect::<Vec<_>>());
        text.push('\n');
    }
    for sign in &plan.signs_of_life {
        text += &format!("NOT LOST: {sign}\n");
    }
    let without: String = without.iter().map(|name| format!(" --without {name}")).collect();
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
        let told = v1::TakeoverGroup { contact_us: 1_000_000, committed_index: 7, ..Default::default() };
        let adaptive = v1::TakeoverGroup { degrade_after_ms: 2_000, ..told.clone() };
        let rows = [
            (
                told.clone(),
                "",
                "before 1970-01-01T00:00:01Z, but ALL LATER ENTRIES ARE if the city has gone on",
            ),
            (
                told.clone(),
                "",
                "last contact with a leader was at 1970-01-01T00:00:01Z, 5 min before this plan; the survivors have run",
            ),
            (adaptive.clone(), "", "before 1970-01-01T00:00:03Z"),
            (v1::TakeoverGroup { degraded_since: 5, ..adaptive }, "", "degraded since entry 5"),
            (v1::TakeoverGroup::default(), "", "anything may be missing"),
            (
                v1::TakeoverGroup { unexplained_gap: true, ..told.clone() },
                "",
                "after 1970-01-01T00:00:01Z may be missing",
            ),
            (v1::TakeoverGroup { unexplained_gap: true, ..told.clone() }, "", "UNEXPLAINED"),
            (told, "c2", "may rest on c2"),
        ];
        for (group, left_out, expected) in rows {
            let may_lack = group.unexplained_gap || !left_out.is_empty();
            let left_out = left_out.split_whitespace().map(str::to_owned).collect();
            let plan =
                v1::TakeoverPlan { groups: vec![group], left_out, now_us: 301_000_000, ..Default::default() };
            let text = describe(&plan, &[]);
            assert!(text.contains(expected) && text.contains(PREMISES), "{text}");
            assert!(!may_lack || !text.contains("nothing is missing"), "{text}");
        }
    }

    #[test]
    fn the_plan_says_who_holds_more() {
        let log = |node: &str, last_index, survives| v1::TakeoverLog {
            node: node.into(),
            last_term: 1,
            last_index,
            survives,
        };
        let said = |logs: &[v1::TakeoverLog]| {
            compare(&v1::TakeoverGroup { logs: logs.to_vec(), ..Default::default() }, "c1")
        };
        assert_eq!(said(&[log("c1", 7, true)]), None);
        let expected =
            "b2 holds more than c1, and its log is carried on (b2 through entry 9, c1 through entry 7)";
        assert_eq!(said(&[log("b2", 9, true), log("c1", 7, true)]).as_deref(), Some(expected));
        assert!(
            said(&[log("b2", 9, false), log("c1", 7, true)])
                .is_some_and(|text| text.contains("that is given up"))
        );
        assert!(
            said(&[log("b2", 7, true), log("c1", 7, true)])
                .is_some_and(|text| text.starts_with("none holds more"))
        );
    }
}
