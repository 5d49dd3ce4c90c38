//! `tercet recovery`: says where a recovery stands, takes the steps that need no judgement, and writes off what cannot be salvaged.
//!
//! | file | purpose |
//! |---|---|
//! | `step` | a command to run, with the steps that get it approved |
//! | `service` | the steps from the loss of a majority to the failback |
//! | `histories` | the steps that salvage an abandoned history |
//! | `clearing` | what a clearing house does meanwhile |
//! | `run` | takes the routine steps |
//!
//! [`tercet_recovery::guide`] finds the stage, and these files word it.

mod clearing;
mod histories;
mod run;
mod service;
mod step;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_clearing::Notice;
use tercet_ledger::access::{Counts, Table};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_recovery::abandoned::{self, Abandoned};
use tercet_recovery::guide::service::{self as guide, Service, Takeover};

use self::histories::Sources;
use self::step::{Shell, Stage, Step};
use crate::common::approvals::{ApprovalArgs, call};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::KeyArgs;
use crate::common::output::{even_unread, notify, print, printable};
use crate::common::store_args::blocking;
use crate::common::views;
use crate::recovery::abandoned::{findings, login_name, parse_reason};
use crate::recovery::failback::is_as_far_as_safe;

/// The subcommands of `tercet recovery`.
#[derive(Debug, Subcommand)]
pub(crate) enum RecoveryCommand {
    /// Says where a recovery stands, what is still missing, and what to run next
    #[command(after_help = STATUS_HELP)]
    Status(StatusArgs),
    /// Takes every step of a recovery that needs no judgement and no other machine
    #[command(after_help = "\
Examples:
  tercet recovery run --endpoint a1:7201,b1:7201,c1:7201

It shows the plan of a takeover, writes the request for a site's rejoining, fails back, and salvages. It reads old logs from the nodes that
have them, which needs the role clearing-operator for all journals. It stops at a decision, or at a step on another machine, and then prints
what `tercet recovery status` prints. Take that step, and run it again. The commands that it runs write to standard error. The exit code is
0 when the recovery is finished, and 6 until then.")]
    Run(StatusArgs),
    /// Closes an abandoned history although acknowledged entries may be missing
    WriteOff(WriteOffArgs),
}

const STATUS_HELP: &str = "\
Examples:
  tercet recovery status --endpoint a1:7201,b1:7201,c1:7201
  tercet recovery status --dir salvage --from s3://bank/ledger --key-file safe.key --json

It changes nothing. Run the commands that it prints, and then run it again. Name a node of each zone as an endpoint. The sources and keys that
you give are put into those commands. The exit code is 0 when the recovery is finished, and 6 until then. The verdict says whether
recorded ends prove it, or whose statement it rests on.";

/// Arguments of `tercet recovery status` and `tercet recovery run`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// A folder with old data directories; may be given several times
    #[arg(long = "dir", value_name = "FOLDER", default_value = super::folders::DEFAULT_FOLDER)]
    dirs: Vec<PathBuf>,
    /// The cluster's backup; may be given several times
    #[arg(long, value_name = "URL")]
    from: Vec<String>,
    /// A backup that holds the old directories' offloaded units
    #[arg(long, value_name = "URL")]
    offload: Vec<String>,
    #[command(flatten)]
    keys: KeyArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet recovery write-off`.
#[derive(Debug, Args)]
#[command(
    mut_arg("reason", |_| clap::Arg::new("reason").long("reason").value_name("TEXT").required(true).value_parser(parse_reason)
        .help("Why the rest cannot be salvaged. The cluster records it")),
    after_help = "\
Examples:
  tercet recovery write-off 5f0c1a2b-9e8d7c6b5a49 --reason 'the disks of zones a and b have burnt'

Salvage every source that is left first. Whatever only the lost disks held stays missing, so ask the clients for their receipts. It is approved
like a takeover. If a disk turns up later, `tercet salvage DIR --history ID --book` still reads it."
)]
pub(crate) struct WriteOffArgs {
    /// The history, as `tercet recovery status` names it
    id: String,
    /// Also if the last salvage has found entries that are not decided
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs a subcommand.
///
/// # Errors
/// What the cluster refused. Exit code 6 while a recovery is not finished.
pub(crate) async fn recovery(command: RecoveryCommand) -> Result<(), Failure> {
    match command {
        RecoveryCommand::Status(args) => show(look(&args, false).await?, args.json),
        RecoveryCommand::Run(args) => show(run::run(&args).await?, args.json),
        RecoveryCommand::WriteOff(args) => write_off(args).await,
    }
}

/// How many people have to approve each kind of operation. None: there is no access table.
async fn approvals(client: &Client, has_certificate: bool) -> Result<Option<Counts>, Failure> {
    if !has_certificate {
        return Ok(None);
    }
    match client.access().await {
        Ok(table) if table.version == 0 => Ok(None),
        Ok(table) => Ok(Some(Table::read(&table.toml).map_err(Failure::failed)?.approvals().clone())),
        // A node whose groups do not run cannot show its table. An approval too many does no harm.
        Err(_) => Ok(Some(Counts::default())),
    }
}

/// Where a recovery stands.
struct Situation {
    /// The stages that are still to come.
    stages: Vec<Stage>,
    /// The abandoned histories, if a leader can tell them.
    all: Option<Vec<Abandoned>>,
    clearing: Vec<Step>,
}

impl Situation {
    fn without_leader(stage: Stage) -> Self {
        let clearing = if stage.name == "no_leader" { Vec::new() } else { clearing::before() };
        Self { stages: vec![stage], all: None, clearing }
    }
}

/// `from_nodes`: see [`Sources::from_nodes`].
async fn look(args: &StatusArgs, from_nodes: bool) -> Result<Situation, Failure> {
    let (client, certs) = (args.endpoint.connect()?, args.endpoint.certs());
    let mut shell = Shell::new(args.endpoint.endpoints_and_options()?.0.join(","), certs);
    let sources = Sources {
        folders: &args.dirs,
        from: &args.from,
        offload: &args.offload,
        keys: &args.keys,
        from_nodes,
    };
    let nodes = match client.topology().await {
        Err(error @ ClientError::Unreachable { .. }) => {
            let url = args.from.first().cloned();
            let clusters =
                blocking(move || url.map_or(Ok(Vec::new()), |url| service::backed_up_clusters(&url))).await;
            let clusters = clusters
                .inspect_err(|failure| notify(Notice::OutOfScope, &failure.message))
                .unwrap_or_default();
            return Ok(Situation::without_leader(service::no_answer(
                &error.to_string(),
                sources.backup_flags(),
                &clusters,
            )));
        }
        topology => topology?.nodes,
    };
    let views = views::ask_all(&client, nodes).await;
    if let Some(stage) = service::unfinished_restore(&views, &shell) {
        return Ok(Situation::without_leader(stage));
    }
    let leader = match guide::look(&client, &views).await? {
        Service::Up(leader) => leader,
        Service::Down(survivor, takeover) => {
            shell.endpoint.clone_from(&survivor.info.client);
            if matches!(takeover, Takeover::Possible { .. }) {
                let client = client.without_retries(&client.endpoint_of(&survivor.info))?;
                shell.approvals = approvals(&client, certs.is_some()).await?;
            }
            let goes_on = matches!(&takeover, Takeover::Possible { plan, .. } if plan.nothing_missing);
            let mut situation =
                Situation::without_leader(service::takeover(&survivor.info.name, takeover, &shell));
            situation.clearing.retain(|_| !goes_on);
            return Ok(situation);
        }
    };
    // The endpoints may include nodes that go on in an abandoned epoch.
    let current = views.iter().filter(|view| guide::votes(view, leader)).map(|view| view.info.client.clone());
    let current: Vec<String> = current.collect();
    shell.endpoint = current.join(",");
    let client = Client::connect(current, args.endpoint.endpoints_and_options()?.1)?;
    shell.approvals = approvals(&client, certs.is_some()).await?;
    let all = abandoned::all(&client).await?;
    if leader.backup.is_none() && all.iter().any(|history| history.takeover().is_none()) {
        notify(
            Notice::RecoveryDetail,
            "this cluster was restored, and its leader knows of no backup of it: start `tercet backup run`",
        );
    }
    let mut failback = service::failback(&views, leader, &shell);
    if failback.as_ref().is_some_and(|stage| stage.name == "failback") && is_as_far_as_safe(&client).await? {
        notify(
            Notice::RecoveryDetail,
            "some nodes stay learners, because with their votes the loss of one zone would stop the cluster: see `tercet failback --plan`",
        );
        failback = None;
    }
    let salvage = histories::salvage(&client, &all, &sources, &views, &shell).await;
    let is_alone = leader.groups.iter().any(|group| group.alone);
    let is_presumed = all.iter().any(Abandoned::is_presumed)
        && all.iter().all(|history| history.is_presumed() || !history.is_open());
    let clearing = if is_presumed && is_alone || !is_presumed && salvage.is_some() {
        clearing::meanwhile(&shell, is_alone, !is_presumed)
    } else if all.iter().any(|history| history.is_tracked) {
        clearing::afterwards()
    } else {
        Vec::new()
    };
    let stages = [failback, salvage, service::silent_voters(&views, leader, &shell)];
    Ok(Situation { stages: stages.into_iter().flatten().collect(), all: Some(all), clearing })
}

/// Prints where a recovery stands.
fn show(Situation { stages, all, clearing }: Situation, is_json: bool) -> Result<(), Failure> {
    let (now, later) = (stages.first(), stages.get(1..).unwrap_or_default());
    let summary = now
        .map_or_else(|| histories::conclusion(all.as_deref().unwrap_or_default()), |now| now.summary.clone());
    let is_proven = now.is_none() && all.iter().flatten().all(Abandoned::is_proven);
    let text = if is_json {
        let steps = |stage: &Stage| stage.steps.iter().map(Step::to_json).collect::<Vec<_>>();
        let later = later
            .iter()
            .map(|stage| json!({ "stage": stage.name, "summary": stage.summary, "next": steps(stage) }));
        let status = json!({
            "finished": now.is_none(), "stage": now.map_or("finished", |now| now.name), "summary": summary,
            "histories": all.map(|all| all.iter().map(histories::to_json).collect::<Vec<_>>()),
            "next": now.map(steps).unwrap_or_default(), "later": later.collect::<Vec<_>>(),
            "proven": is_proven, "clearing": clearing.iter().map(Step::to_json).collect::<Vec<_>>(),
        });
        status.to_string()
    } else {
        let verdict = match now {
            Some(_) => "NOT FINISHED",
            None if is_proven => "FINISHED",
            None if all.iter().flatten().all(|history| history.statements().is_empty()) => {
                "FINISHED, not proven"
            }
            None => "FINISHED as stated, not proven",
        };
        let mut lines = vec![format!("{verdict}: {summary}")];
        lines.extend(all.iter().flatten().flat_map(histories::to_lines));
        if !clearing.is_empty() {
            // As comments, because scripts run the printed commands, and these need the house's own values.
            lines.extend([String::new(), "If you run a clearing house:".to_owned()]);
            lines.extend(
                clearing
                    .iter()
                    .flat_map(|step| [format!("  # {}", step.why), format!("  #   {}", step.command)]),
            );
        }
        if let Some(now) = now {
            lines.extend([String::new(), "Next:".to_owned()]);
            lines.extend(now.steps.iter().flat_map(Step::to_lines));
            // A site that never returns must not keep its payments from being salvaged.
            for stage in later.iter().filter(|stage| stage.name != "gather") {
                lines.extend([String::new(), format!("Meanwhile, {}:", stage.summary)]);
                lines.extend(stage.steps.iter().flat_map(Step::to_lines));
            }
            lines.extend([String::new(), "Then run this command again.".to_owned()]);
        }
        lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
    };
    even_unread(print(&text))?;
    now.map_or(Ok(()), |now| {
        Err(Failure::new(Exit::InPart, format!("the recovery is not finished (stage: {})", now.name)))
    })
}

async fn write_off(args: WriteOffArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let found = abandoned::all(&client)
        .await?
        .into_iter()
        .find(|history| history.is_tracked && history.stored.id == args.id);
    let unknown = || {
        Failure::input(format!(
            "the cluster tracks no history {:?}; `tercet recovery status` lists them",
            args.id
        ))
    };
    let mut history = found.ok_or_else(unknown)?;
    if history.stored.state() == State::Open {
        let report = history.stored.salvage.clone().unwrap_or_default();
        findings(&report).for_each(|finding| notify(Notice::WriteOff, &printable(&finding)));
        if report.sources.is_empty() {
            notify(Notice::WriteOff, "no source of this history has been salvaged");
        }
        let reason = args.approval.reason().unwrap_or_default().to_owned();
        // An approval covers the whole request, so it must not depend on a login.
        let operator = if args.endpoint.certs().is_some() { String::new() } else { login_name() };
        let request = v1::WriteOffHistoryRequest { id: args.id, reason, force: args.force, operator };
        let Some(client) =
            args.approval.client(&args.endpoint, client, vec![call("WriteOffHistory", &request)?]).await?
        else {
            return Ok(());
        };
        history.stored = client.write_off_history(request).await?;
    }
    let lines: Vec<_> =
        histories::to_lines(&history).iter().skip(1).map(|line| printable(line).to_string()).collect();
    print(&if args.json { histories::to_json(&history).to_string() } else { lines.join("\n") })
}
