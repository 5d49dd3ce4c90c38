//! `tercet archive cut`: ends the current unit of one group, or of all.
//!
//! Invariant: a group that cannot be cut does not keep the others from it.

use clap::Args;
use futures::{StreamExt as _, stream};
use serde_json::json;

use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::print;

/// So many groups are cut side by side.
const AT_ONCE: usize = 16;

/// Arguments of `tercet archive cut`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet archive cut
  tercet archive cut --group 0 --json

A cut is a record that ends its group's unit. Every node then writes that unit and purges its records from the log, usually within
seconds; `tercet archive show` says how far each is. Leaders cut by themselves, so this is never required. If nothing was written since the
last cut, that cut is shown again. Exit code 6 if only some groups were cut.")]
pub(crate) struct CutArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The group; without it, all groups
    #[arg(long, value_name = "NUMBER")]
    group: Option<u32>,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

pub(super) async fn cut(args: CutArgs) -> Result<(), Failure> {
    let client = &args.endpoint.connect()?;
    let groups: Vec<u32> = match args.group {
        Some(group) => vec![group],
        None => (0..client.topology().await?.groups.max(1)).collect(),
    };
    let asked = groups.into_iter().map(|group| async move { (group, client.cut_archive(group).await) });
    let answers: Vec<_> = stream::iter(asked).buffered(AT_ONCE).collect().await;
    let (mut cuts, mut failures) = (Vec::new(), Vec::new());
    for (group, answer) in answers {
        match answer {
            Ok(cut) => cuts.push((group, cut.index)),
            Err(error) => failures.push(Failure::from(error).while_doing(format!("group {group}"))),
        }
    }
    if cuts.is_empty() {
        return failures.into_iter().next().map_or(Ok(()), Err);
    }
    if args.json {
        let cuts: Vec<_> =
            cuts.iter().map(|(group, index)| json!({ "group": group, "index": index })).collect();
        print(&json!({ "cuts": cuts }).to_string())?;
    } else {
        cuts.iter()
            .try_for_each(|(group, index)| print(&format!("group {group} is cut at index {index}")))?;
    }
    let messages: Vec<_> = failures.into_iter().map(|failure| failure.message).collect();
    if messages.is_empty() { Ok(()) } else { Err(Failure::new(Exit::InPart, messages.join("; "))) }
}
