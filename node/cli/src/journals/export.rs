//! `tercet export`: a journal as Parquet files.

use std::path::PathBuf;

use clap::Args;
use tercet_export::{ExportError, Exported, Request};
use tercet_proto::client::Client;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1::{Consistency, Head};

use super::safe::{ReadClass, tell_of_waiting};
use crate::common::connect::{EndpointArgs, present_epoch};
use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, print, progress_bar};

/// Arguments of `tercet export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet export --journal interbank --out lake
  duckdb -c \"SELECT account, currency, sum(effect) FROM 'lake/interbank/postings/*/*.parquet' GROUP BY ALL\"

Each run adds what is new to DIR/NAME/entries and DIR/NAME/postings, with a folder for each accounting date, and recomputes the chain.
It can be killed and repeated. If a takeover has given up exported entries, it changes nothing and exits with 3.")]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The directory: a new or empty one, or one with exports of this cluster
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Moves files with entries that a takeover has given up to _void/EPOCH/, and exports again from there
    #[arg(long)]
    after_takeover: bool,
    /// First compares all files of earlier runs with their SHA-256 in the manifest, and not only a share
    #[arg(long)]
    verify: bool,
    #[command(flatten)]
    class: ReadClass,
    /// Prints the result as JSON
    #[arg(long)]
    json: bool,
}

impl From<ExportError> for Failure {
    fn from(error: ExportError) -> Self {
        let exit = match error {
            ExportError::Client(error) => return error.into(),
            ExportError::Forked { seq } => {
                let why = format!(
                    "{error}: `--after-takeover` moves the files that hold void entries aside, and exports again"
                );
                let mut refusal = Refusal::new(Reason::HistoryForked, "", why);
                refusal.metadata.insert("seq".into(), seq.to_string());
                return Self::refused(refusal);
            }
            ExportError::Foreign { .. } => {
                return Self::input(format!("{error}: name another directory with --out"));
            }
            ExportError::BrokenChain { .. } => {
                return Self::new(Exit::Verification, format!("{error}; run `tercet verify`"));
            }
            ExportError::Busy(_) | ExportError::Io { .. } => Exit::Failed,
            ExportError::Changed { .. } => Exit::Verification,
        };
        Self::new(exit, error.to_string())
    }
}

/// The cluster's id and epoch. The journal's leader is asked first, so that a silent zone costs no time.
async fn cluster_of(client: &Client, journal: &str) -> Result<(String, u64), Failure> {
    if let Some(leader) = client.leader_endpoint(journal)
        && let Ok(status) = client.status(&leader).await
        && !status.cluster_id.is_empty()
    {
        return Ok((status.cluster_id, status.epoch));
    }
    present_epoch(client).await
}

/// Exports what is new.
///
/// # Errors
/// 1: a file cannot be written, or another export runs. 2: the directory is another's. 3: a refusal or a fork. 5: a hash differs.
pub(crate) async fn export(client: Client, args: ExportArgs) -> Result<(), Failure> {
    let ExportArgs { journal: name, out, after_takeover, verify, class, json, .. } = args;
    let mut journal = client.get_journal(&name, Consistency::Linearizable).await?;
    let head = journal.head.as_ref().map_or(0, |head| head.seq);
    let safe = if class.is_safe() { Some(client.safe_head(&name).await?) } else { None };
    if let Some(seq) = safe.filter(|safe| *safe < head) {
        journal.head = Some(Head { seq, ..Head::default() });
    }
    let (cluster_id, epoch) = cluster_of(&client, &name).await?;
    let bar = progress_bar(journal.head.as_ref().map_or(0, |head| head.seq), "entries");
    let request = Request { journal, cluster_id, epoch, out, after_takeover, verify };
    let exported = tercet_export::export(&client, &request, &|seq| bar.set_position(seq)).await;
    bar.finish_and_clear();
    let exported = exported?;
    if safe.is_some() {
        tell_of_waiting(&name, exported.last_seq, head);
    }
    let text = match json {
        true => serde_json::to_string(&exported).map_err(|error| Failure::failed(error.to_string()))?,
        false => describe(&exported, &request),
    };
    let printed = print(&text);
    if let Some(safe) = safe.filter(|safe| exported.last_seq > *safe) {
        let last = exported.last_seq;
        let why = format!(
            "earlier runs have exported up to seq {last}, and every site is known to hold only {safe}"
        );
        return Err(Failure::new(Exit::InPart, why));
    }
    printed
}

fn describe(exported: &Exported, request: &Request) -> String {
    let files = |count| counted(count, "file", "files");
    let dir = request.out.join(&request.journal.name);
    let mut lines = Vec::new();
    if exported.void_files > 0 {
        let void = dir.join("_void").join(request.epoch.to_string());
        lines.push(format!("moved {} to {}", files(exported.void_files), void.display()));
    }
    if request.verify {
        lines.push(format!("verified {}", files(exported.verified_files)));
    }
    let new = match exported.entries {
        0 => "nothing is new".to_owned(),
        count => format!("exported {} in {}", counted(count, "entry", "entries"), files(exported.files)),
    };
    lines.push(format!("{new}; {} ends at seq {}", dir.display(), exported.last_seq));
    lines.join("\n")
}
