//! `tercet policy`: what class geo does while the remote site cannot be reached.

use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use tercet_proto::v1;

use crate::common::approvals::{ApprovalArgs, call, in_each_group};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;

/// `tercet policy VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Shows what class geo does without the remote site
    Show(ShowArgs),
    /// Sets what class geo does without the remote site, in every group
    Set(SetArgs),
}

/// Arguments of `tercet policy show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet policy show")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object a group
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet policy set`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet policy set --geo adaptive --site-lost west
  tercet policy set --geo adaptive --degrade-after-ms 5000 --budget-seconds 7200
  tercet policy set --geo required

What is left out stays as it is. While the remote site is away, the first example lets payments go on: they are lost if the city is lost
before that site is back. Run it again when its budget is spent. `tercet health` exits with 1 until --geo required revokes it.

Without --site-lost a policy is in force when the remote site has it, so that a takeover there knows what was allowed. The exit code is 6
while it waits for that.")]
pub(crate) struct SetArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// Without the remote site: refuse class geo, or acknowledge it as city, marked degraded, within the budget
    #[arg(long, value_enum, value_name = "REGIME")]
    geo: Option<Regime>,
    /// How long an entry waits before that
    #[arg(long, value_name = "MS")]
    degrade_after_ms: Option<u64>,
    /// So many entries at most
    #[arg(long, value_name = "ENTRIES")]
    budget_entries: Option<u64>,
    /// For so many seconds at most
    #[arg(long, value_name = "SECONDS")]
    budget_seconds: Option<u64>,
    /// This site is away and cannot be told: the policy is in force at once
    #[arg(long, value_name = "SITE")]
    site_lost: Option<String>,
    /// Prints one JSON object a group
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Regime {
    Required,
    Adaptive,
}

/// Shows or changes the policy.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn policy(command: PolicyCommand) -> Result<(), Failure> {
    let (client, json) = match &command {
        PolicyCommand::Show(args) => (args.endpoint.connect()?, args.json),
        PolicyCommand::Set(args) => (args.endpoint.connect()?, args.json),
    };
    let v1::TopologyInfo { groups, .. } = client.topology().await?;
    let mut shown = Vec::new();
    for group in 0..groups {
        shown.push(client.policy(group).await?);
    }
    if let PolicyCommand::Set(args) = &command {
        let request = |now: v1::GroupPolicy| v1::SetPolicyRequest {
            group: now.group,
            policy: Some(args.over(now.next.or(now.in_force).unwrap_or_default())),
            site_lost: args.site_lost.clone().unwrap_or_default(),
        };
        let requests: Vec<v1::SetPolicyRequest> = shown.drain(..).map(request).collect();
        let calls = requests.iter().map(|request| call("SetPolicy", request)).collect::<Result<_, _>>()?;
        let Some(client) = args.approval.client(&args.endpoint, client, calls).await? else { return Ok(()) };
        let sets = requests.into_iter().map(|request| (request.group, client.set_policy(request)));
        let keep = |_, policy| {
            shown.push(policy);
            Ok(())
        };
        if let Some(done_before) = in_each_group(sets, keep).await? {
            return Err(done_before);
        }
    }
    let line = |one: &v1::GroupPolicy| if json { in_json(one).to_string() } else { describe(one) };
    shown.iter().try_for_each(|one| print(&line(one)))?;
    if matches!(command, PolicyCommand::Set(_)) && shown.iter().any(|one| one.next.is_some()) {
        let why = "the policy is not in force until the remote site has it; if that site is away, --site-lost SITE puts it in force now";
        return Err(Failure::new(Exit::InPart, why));
    }
    Ok(())
}

impl SetArgs {
    /// The requested policy: the current one with the given changes.
    fn over(&self, now: v1::GeoPolicy) -> v1::GeoPolicy {
        let geo_regime = match self.geo {
            Some(Regime::Required) => "required".into(),
            Some(Regime::Adaptive) => "adaptive".into(),
            None => now.geo_regime,
        };
        v1::GeoPolicy {
            geo_regime,
            degrade_after_ms: self.degrade_after_ms.unwrap_or(now.degrade_after_ms),
            budget_entries: self.budget_entries.unwrap_or(now.budget_entries),
            budget_seconds: self.budget_seconds.unwrap_or(now.budget_seconds),
            budget_amounts: now.budget_amounts,
        }
    }
}

fn in_words(policy: &v1::GeoPolicy) -> String {
    if policy.geo_regime == "required" {
        return "class geo is refused without the remote site".into();
    }
    let mut text = format!(
        "class geo is acknowledged as city when the remote site has not answered for {} ms, {} entries and {} s at most",
        policy.degrade_after_ms, policy.budget_entries, policy.budget_seconds
    );
    for (currency, amount) in &policy.budget_amounts {
        text += &format!(", {amount} minor units {currency}");
    }
    text
}

fn describe(shown: &v1::GroupPolicy) -> String {
    let in_force = shown.in_force.as_ref().map(in_words).unwrap_or_default();
    let next = shown.next.as_ref().map(in_words);
    let next =
        next.map_or_else(String::new, |next| format!("; as soon as the remote site has heard of it: {next}"));
    format!("group {}: {in_force}{next}", shown.group)
}

fn in_json(shown: &v1::GroupPolicy) -> serde_json::Value {
    let one = |policy: &v1::GeoPolicy| {
        json!({
            "geo_regime": policy.geo_regime,
            "degrade_after_ms": policy.degrade_after_ms,
            "budget_entries": policy.budget_entries,
            "budget_seconds": policy.budget_seconds,
            "budget_amounts": policy.budget_amounts,
        })
    };
    json!({
        "group": shown.group,
        "in_force": shown.in_force.as_ref().map(one),
        "since_index": shown.since_index,
        "next": shown.next.as_ref().map(one),
    })
}
