//! `tercet archive show`: every node's own view of its log, units and tables.
//!
//! Invariant: a node that does not answer is shown as such, and hides no other.

use clap::Args;
use indicatif::HumanBytes;
use serde_json::{Value, json};
use tercet_proto::client::Client;
use tercet_proto::v1;

use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::{Column, counted, print, printable, table};
use crate::common::views::{NodeView, gather, has_left};
use crate::money::format_count;

/// Arguments of `tercet archive show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet archive show
  tercet archive show --units --json | jq '.nodes[].groups[].files[].id'

`archived` counts the records of the log that are in units, and `in log` those that only its segments hold. Below the table come damaged
files, copies that are under way, and the nodes that do not answer. Damage is shown once a read or the scrubber has found it. Exit code 0
as long as one endpoint answers.")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Lists every unit with its id, too
    #[arg(long)]
    units: bool,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

struct Node {
    name: String,
    /// Its status and its groups, or why they are missing.
    answer: Result<(v1::NodeStatus, Vec<Group>), String>,
}

struct Group {
    number: u32,
    /// The records that are in no unit.
    unarchived_records: u64,
    archive: v1::ArchiveStatus,
    copy: Option<v1::CopyStatus>,
    /// With `--units`.
    files: Option<Vec<v1::ArchivedUnit>>,
}

pub(super) async fn show(args: ShowArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let views = gather(&client).await?;
    let mut nodes = Vec::new();
    for view in views.iter().filter(|view| view.status.is_ok() || !has_left(&views, &view.info)) {
        nodes.push(Node { name: view.info.name.clone(), answer: answer(&client, view, args.units).await });
    }
    print(&if args.json {
        json!({ "nodes": nodes.iter().map(node_value).collect::<Vec<_>>() }).to_string()
    } else {
        describe(&nodes)
    })
}

async fn answer(
    client: &Client,
    view: &NodeView,
    lists: bool,
) -> Result<(v1::NodeStatus, Vec<Group>), String> {
    let mut status = view.status.clone()?;
    let mut groups = Vec::new();
    for group in std::mem::take(&mut status.groups) {
        let (number, archive) = (group.group, group.archive.unwrap_or_default());
        let mut files = lists.then(Vec::new);
        if lists && archive.units > 0 {
            let listed = client.units(&client.endpoint_of(&view.info), number).await;
            files = Some(listed.map_err(|error| error.to_string())?);
        }
        let records = if group.last_index == 0 { 0 } else { group.last_index.saturating_add(1) };
        let unarchived_records = records.saturating_sub(archive.archived_records);
        groups.push(Group { number, unarchived_records, archive, copy: group.copy, files });
    }
    Ok((status, groups))
}

fn describe(nodes: &[Node]) -> String {
    let mut columns = vec![Column::Text("node")];
    let figures = [
        "segments",
        "group",
        "in log",
        "archived",
        "units",
        "offloaded",
        "size",
        "tables",
        "keys",
        "size",
        "damaged",
    ];
    columns.extend(figures.map(Column::Number));
    let (mut rows, mut files, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    for Node { name, answer } in nodes {
        let (status, groups) = match answer {
            Ok(answer) => answer,
            Err(why) => {
                notes.push(format!("{name}: no answer: {why}"));
                continue;
            }
        };
        let (segments, bound) = (status.log_segments, status.log_bound_segments);
        if bound == 0 {
            notes.push(format!("{name}: archives nothing before it has caught up"));
        } else if segments > bound {
            notes.push(format!("{name}: its log has {segments} segments, more than its bound of {bound}"));
        }
        notes.extend(
            status.stray_files.iter().map(|file| format!("{name}: {file} is no unit of its archive")),
        );
        for store in &status.offload_stores {
            notes.extend(store_notes(store).map(|note| format!("{name}: store {}: {note}", store.url)));
        }
        if status.offload_stores.is_empty() && groups.iter().any(|group| group.archive.offloaded_units > 0) {
            notes.push(format!(
                "{name}: cannot read its offloaded units: start it with `tercet serve --offload`"
            ));
        }
        for group in groups {
            let archive = &group.archive;
            let damaged = archive.damaged_units + archive.holes + u64::from(!archive.index_lost.is_empty());
            rows.push(vec![
                name.clone(),
                segments.to_string(),
                group.number.to_string(),
                format_count(group.unarchived_records),
                format_count(archive.archived_records),
                format_count(archive.units),
                format_count(archive.offloaded_units),
                HumanBytes(archive.unit_bytes).to_string(),
                format_count(archive.tables),
                format_count(archive.keys),
                HumanBytes(archive.table_bytes).to_string(),
                format_count(damaged),
            ]);
            files.extend(group.files.iter().flatten().map(|unit| {
                let codec = if unit.compressed { "zstd" } else { "plain" };
                let codec = if unit.offloaded { "offloaded" } else { codec };
                let size = HumanBytes(unit.file_bytes).to_string();
                vec![name.clone(), unit.file.clone(), size, codec.to_owned(), unit.id.clone()]
            }));
            notes.extend(group_notes(group).map(|note| format!("{name}: group {}: {note}", group.number)));
        }
    }
    let mut parts = vec![table(&columns, &rows)];
    if !files.is_empty() {
        let [node, file, codec, id] = ["node", "file", "codec", "id"].map(Column::Text);
        parts.push(table(&[node, file, Column::Number("size"), codec, id], &files));
    }
    if !notes.is_empty() {
        parts.push(notes.iter().map(|note| printable(note)).collect::<Vec<_>>().join("\n"));
    }
    parts.join("\n\n")
}

fn store_notes(store: &v1::OffloadStore) -> impl Iterator<Item = String> {
    let away = (!store.away.is_empty()).then(|| format!("cannot be used: {}", store.away));
    let lacks = (!store.waits_for.is_empty()).then(|| format!("does not have {} yet", store.waits_for));
    away.into_iter().chain(lacks).chain(store.findings.iter().cloned())
}

fn store_value(store: &v1::OffloadStore) -> Value {
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    json!({
        "url": store.url, "away": text(&store.away), "waits_for": text(&store.waits_for),
        "bad_objects": store.bad_objects, "findings": store.findings, "reads": store.reads,
    })
}

fn group_notes(group: &Group) -> impl Iterator<Item = String> {
    let archive = &group.archive;
    let lost = (!archive.index_lost.is_empty()).then(|| format!("its index is lost: {}", archive.index_lost));
    let left = counted(archive.unconverted_keys, "key is", "keys are");
    let converting = archive.converting.then(|| format!("its index is moved into tables; {left} left"));
    let copy = group.copy.as_ref().map(|copy| {
        let from = if copy.from.is_empty() { String::new() } else { format!(" from {}", copy.from) };
        let waits = if copy.waits_for.is_empty() { String::new() } else { format!("; {}", copy.waits_for) };
        let (copied, total) = (HumanBytes(copy.copied_bytes), HumanBytes(copy.total_bytes));
        let files = format!("{} of {} files", copy.copied_files, copy.total_files);
        format!("copies{from} ({}): {copied} of {total}, {files}{waits}", copy.stage)
    });
    archive.damage.iter().map(|damage| damage.message.clone()).chain(lost).chain(converting).chain(copy)
}

fn node_value(node: &Node) -> Value {
    match &node.answer {
        Err(why) => json!({ "node": node.name, "state": "unreachable", "error": why }),
        Ok((status, groups)) => json!({
            "node": node.name,
            "state": "up",
            "log_segments": status.log_segments,
            "log_bound_segments": status.log_bound_segments,
            "key_filter_cap_bytes": status.key_filter_cap_bytes,
            "stray_files": status.stray_files,
            "offload_stores": status.offload_stores.iter().map(store_value).collect::<Vec<_>>(),
            "groups": groups.iter().map(group_value).collect::<Vec<_>>(),
        }),
    }
}

fn group_value(group: &Group) -> Value {
    let archive = &group.archive;
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let damage = archive.damage.iter().map(|damage| {
        json!({
            "file": damage.file, "fault": damage.fault, "unreadable_records": damage.unreadable_records, "message": damage.message,
        })
    });
    let copy = group.copy.as_ref().map(|copy| {
        json!({
            "stage": copy.stage, "from": text(&copy.from), "index": copy.index, "waits_for": text(&copy.waits_for),
            "copied_bytes": copy.copied_bytes, "total_bytes": copy.total_bytes, "reused_bytes": copy.reused_bytes,
            "copied_files": copy.copied_files, "total_files": copy.total_files,
        })
    });
    let mut value = json!({
        "group": group.number, "unarchived_records": group.unarchived_records,
        "archived_records": archive.archived_records, "purged_records": archive.purged_records,
        "units": archive.units, "unit_bytes": archive.unit_bytes, "payload_bytes": archive.payload_bytes,
        "uncompressed_units": archive.uncompressed_units, "newest_unit_id": text(&archive.newest_unit_id),
        "offloaded_units": archive.offloaded_units, "offloaded_payload_bytes": archive.offloaded_payload_bytes,
        "damaged_units": archive.damaged_units, "holes": archive.holes, "damage": damage.collect::<Vec<_>>(),
        "tables": archive.tables, "table_bytes": archive.table_bytes, "keys": archive.keys, "marks": archive.marks,
        "filter_bytes": archive.filter_bytes, "loaded_filter_bytes": archive.loaded_filter_bytes,
        "converting": archive.converting, "unconverted_keys": archive.unconverted_keys,
        "index_lost": text(&archive.index_lost), "copy": copy,
    });
    if let Some(files) = &group.files {
        let file = |unit: &v1::ArchivedUnit| {
            json!({
                "file": unit.file, "first_index": unit.first_index, "last_index": unit.last_index, "id": text(&unit.id),
                "bytes": unit.file_bytes, "payload_bytes": unit.payload_bytes, "compressed": unit.compressed,
                "offloaded": unit.offloaded,
            })
        };
        value["files"] = files.iter().map(file).collect();
    }
    value
}
