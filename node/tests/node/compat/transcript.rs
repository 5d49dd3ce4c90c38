//! Today's nodes, started on a release's directories, answer as the release did.
//!
//! A transcript has one step a line, as `fixtures/record/transcript.py` writes them. A command is repeated until its exit code and its
//! fields are the recorded ones, because a cluster needs time to elect and to catch up. Other values are never waited out.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::Mutex;

use serde::Deserialize;
use serde_json::{Value, json};

use super::books::{self, Books};
use super::cluster::{Cluster, fixtures, json_values, names_in, retry};
use super::conversion;

/// Clusters mostly wait, so a test runs several at once. More would starve the tests beside it.
const CLUSTERS_AT_ONCE: usize = 2;

#[test]
fn directories_open_with_their_index_and_commands_answer_as_before() {
    repeat_all(Pass::Kept);
}

#[test]
fn the_log_alone_gives_the_same_answers() {
    repeat_all(Pass::WithoutIndex);
}

#[test]
fn all_journals_are_converted_and_finish_their_open_work() {
    repeat_all(Pass::Converted);
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Pass {
    Kept,
    WithoutIndex,
    /// The cluster is raised as soon as it serves. Only the steps that are work follow, until nodes are stopped.
    Converted,
}

#[derive(Deserialize)]
struct Line {
    /// The step is left out when the index is removed.
    #[serde(default)]
    needs_index: bool,
    /// The step is only for converted journals, as an import is, or it needs what such a step has booked.
    #[serde(default)]
    needs_conversion: bool,
    #[serde(flatten)]
    step: Step,
}

#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "lowercase", deny_unknown_fields)]
enum Step {
    Start {
        nodes: Vec<String>,
    },
    Pause {
        nodes: Vec<String>,
    },
    Kill {
        nodes: Vec<String>,
    },
    /// Sets all directories aside, so that a restore can follow.
    Lose {},
    /// For a transcript that does not retry every key itself. The fixture's backup must restore to the same books.
    Books(books::Options),
    Metrics {
        certs: Option<String>,
        fields: BTreeSet<String>,
    },
    Same {
        recorded: String,
        written: String,
    },
    Remove {
        file: String,
    },
    Listing {
        folder: String,
        values: String,
    },
    Bytes {
        file: String,
        values: String,
    },
    Run(Run),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Run {
    line: String,
    #[serde(default)]
    exit: i32,
    /// A word that standard error must have.
    #[serde(default)]
    says: String,
    /// The file to which standard output goes.
    save: Option<String>,
    /// The file that holds the JSON, if that is not standard output. `stderr.ndjson` has that of standard error.
    report: Option<String>,
    /// A field whose value later command lines name as `{field}`.
    variable: Option<String>,
    /// The fields that must be there, besides those of `values`.
    #[serde(default)]
    fields: BTreeSet<String>,
    /// The file in the archive with what the release has answered.
    values: Option<String>,
    /// Fields of `values` that are not compared, because level 5 records rejections and deliveries in entries that the release did not append.
    #[serde(default)]
    except: BTreeSet<String>,
}

/// What steps leave for later ones.
struct Noted {
    is_converted: bool,
    variables: BTreeMap<String, String>,
    books: Option<(books::Options, Books)>,
}

fn repeat_all(pass: Pass) {
    let queue = Mutex::new(fixtures().into_iter());
    let next = || queue.lock().expect("the queue").next();
    std::thread::scope(|scope| {
        for _ in 0..CLUSTERS_AT_ONCE {
            scope.spawn(|| std::iter::from_fn(next).for_each(|fixture| repeat(&fixture, pass)));
        }
    });
}

fn repeat(fixture: &Path, pass: Pass) {
    let path = fixture.with_extension("jsonl");
    let text = fs::read_to_string(&path).expect("a transcript");
    let lines = text.lines().map(|line| serde_json::from_str(line).expect("a step"));
    let is_done = |(_, line): &(usize, Line)| match pass {
        Pass::Kept => !line.needs_conversion,
        Pass::WithoutIndex => !line.needs_conversion && !line.needs_index,
        Pass::Converted => true,
    };
    let lines: Vec<_> = (1..).zip(lines).filter(is_done).collect();
    if lines.is_empty() {
        return;
    }
    let mut cluster = Cluster::unpack(fixture);
    if pass == Pass::WithoutIndex {
        for node in &cluster.topology.nodes {
            fs::remove_dir_all(cluster.path(&node.name).join("index")).expect("an index");
        }
    }
    let addresses = cluster.topology.nodes.iter().map(|node| (node.name.clone(), node.client.clone()));
    let mut noted = Noted { is_converted: false, variables: addresses.collect(), books: None };
    for (number, Line { step, .. }) in lines {
        match &step {
            _ if pass != Pass::Converted => {}
            Step::Lose {} | Step::Kill { .. } | Step::Pause { .. } if noted.is_converted => break,
            Step::Run(run) if !conversion::is_work(&run.line) => continue,
            Step::Metrics { .. } | Step::Bytes { .. } | Step::Remove { .. } => continue,
            // No pack is made, and a new batch of files has the time of its last entry, which is the conversion.
            Step::Same { recorded, .. }
                if recorded.starts_with("pack") || recorded.starts_with("expected") =>
            {
                continue;
            }
            _ => {}
        }
        let is_due = conversion::last_line_before(fixture)
            .map_or(matches!(step, Step::Start { .. }), |it| it == number);
        let mut done = perform(&mut cluster, &step, &mut noted);
        if pass == Pass::Converted && is_due && !noted.is_converted {
            done = done.and_then(|()| conversion::convert(&cluster));
            noted.is_converted = true;
        }
        if let Err(why) = done.and_then(|()| cluster.check_running()) {
            panic!("{}:{number}, {pass:?}: {why}\n{}", path.display(), cluster.logs());
        }
    }
    assert_eq!(noted.is_converted, pass == Pass::Converted, "{}", path.display());
    assert_eq!(check_indexes_kept(&cluster), Ok(()), "{}\n{}", path.display(), cluster.logs());
    if let Some((options, books)) =
        noted.books.filter(|_| pass == Pass::Kept && cluster.path("backup").exists())
    {
        drop(cluster);
        books::assert_restores(fixture, &options, &books);
    }
}

/// Fails if a node has moved its index aside, and so may have answered from its log alone.
fn check_indexes_kept(cluster: &Cluster) -> Result<(), String> {
    // `index.other-N` is that of a log which a takeover has given up.
    let is_discarded = |name: &String| name.starts_with("index.") && !name.starts_with("index.other");
    cluster.topology.nodes.iter().try_for_each(|node| {
        let aside = names_in(&cluster.path(&node.name)).into_iter().find(is_discarded);
        aside.map_or(Ok(()), |aside| Err(format!("{} has moved its index to {aside}", node.name)))
    })
}

fn perform(cluster: &mut Cluster, step: &Step, noted: &mut Noted) -> Result<(), String> {
    match step {
        Step::Start { nodes } => cluster.start(nodes),
        Step::Pause { nodes } => {
            nodes.iter().for_each(|node| cluster.pause(node));
            Ok(())
        }
        Step::Kill { nodes } => {
            nodes.iter().for_each(|node| cluster.kill(node));
            Ok(())
        }
        Step::Lose {} => check_indexes_kept(cluster).map(|()| cluster.lose()),
        Step::Books(options) => {
            noted.books = Some((options.clone(), books::read_and_retry(cluster, options)?));
            Ok(())
        }
        Step::Metrics { certs, fields } => {
            retry(|| check_fields(fields, &series(&cluster.metrics(certs.as_deref())?)))
        }
        Step::Same { recorded, written } => {
            let names = names_in(&cluster.path(recorded));
            assert!(!names.is_empty(), "{recorded} is empty");
            names.iter().try_for_each(|name| {
                let [before, now] =
                    [recorded, written].map(|folder| cluster.read(&format!("{folder}/{name}")));
                if before == now { Ok(()) } else { Err(format!("{name} was\n{before}\nand is\n{now}")) }
            })
        }
        Step::Remove { file } => {
            fs::remove_file(cluster.path(file)).map_err(|error| format!("{file}: {error}"))
        }
        Step::Listing { folder, values } => {
            check_same(folder, &recorded(cluster, values), &names_in(&cluster.path(folder)).into())
        }
        Step::Bytes { file, values } => {
            let bytes = fs::read(cluster.path(file)).map_err(|error| format!("{file}: {error}"))?;
            // They are recorded as one character for each byte.
            let text: String = bytes.into_iter().map(char::from).collect();
            check_same(file, &recorded(cluster, values), &text.into())
        }
        Step::Run(run) => {
            let fill =
                |line: String, (name, value): (&String, &String)| line.replace(&format!("{{{name}}}"), value);
            let line = noted.variables.iter().fold(run.line.clone(), fill);
            let mut check = || {
                check_run(cluster, run, &line, noted.is_converted)
                    .map_err(|why| format!("tercet {line}: {why}"))
            };
            // A listing does not wait for the remote site, so the head of a `geo` journal follows a moment after an election.
            let output = if line.starts_with("journal list") { retry(check) } else { check() }?;
            if let Some(name) = &run.variable {
                noted.variables.insert(name.clone(), output[0][name].as_str().expect("a text").into());
            }
            Ok(())
        }
    }
}

/// Runs a command, compares what it says, and returns its JSON values as an array.
fn check_run(cluster: &mut Cluster, run: &Run, line: &str, is_converted: bool) -> Result<Value, String> {
    // The inner error is final.
    let output = retry(|| {
        let ended = cluster.run(line)?;
        if ended.code != Some(run.exit) || !ended.stderr.contains(&run.says) {
            let why = format!("not {} {}, but {ended:?}", run.exit, run.says);
            // The code of a wrong command line, except that `health` has it while payments are refused.
            let is_wrong = ended.code == Some(2) && !line.starts_with("health");
            let is_final = is_wrong || cluster.check_running().is_err();
            return if is_final { Ok(Err(why)) } else { Err(why) };
        }
        let told: String = ended.stderr.split_inclusive('\n').filter(|line| line.starts_with('{')).collect();
        fs::write(cluster.path("stderr.ndjson"), told).expect("the output is saved");
        if let Some(name) = &run.save {
            fs::write(cluster.path(name), &ended.stdout).expect("the output is saved");
        }
        if run.fields.is_empty() && run.values.is_none() {
            return Ok(Ok(Value::Null));
        }
        let text = run.report.as_ref().map_or(ended.stdout, |name| cluster.read(name));
        let lines = json_values(&text)?;
        check_fields(&run.fields, &fields(&lines)).map(|()| Ok(lines.into()))
    })??;
    if let Some(name) = run.values.as_ref().filter(|_| !is_converted || conversion::is_compared(line)) {
        let is_excepted =
            |field: &str| run.except.contains(field) || is_converted && conversion::is_moved(field);
        check_values(&without(recorded(cluster, name), &is_excepted), &output, "")?;
    }
    Ok(output)
}

/// What the release has answered or left behind, from a file of its archive.
fn recorded(cluster: &Cluster, name: &str) -> Value {
    serde_json::from_str(&cluster.read(name)).expect("recorded values")
}

fn without(value: Value, is_excepted: &dyn Fn(&str) -> bool) -> Value {
    match value {
        Value::Array(elements) => elements.into_iter().map(|element| without(element, is_excepted)).collect(),
        Value::Object(object) => {
            let kept = object.into_iter().filter(|(key, _)| !is_excepted(key));
            kept.map(|(key, inner)| (key, without(inner, is_excepted))).collect()
        }
        other => other,
    }
}

fn check_same(what: &str, recorded: &Value, today: &Value) -> Result<(), String> {
    if recorded == today { Ok(()) } else { Err(format!("{what} was {recorded} and is {today}")) }
}

fn check_fields(recorded: &BTreeSet<String>, today: &BTreeSet<String>) -> Result<(), String> {
    let lost: Vec<_> = recorded.difference(today).collect();
    if lost.is_empty() { Ok(()) } else { Err(format!("these are gone: {lost:?}")) }
}

/// The values must be equal, except that today's objects may have more fields.
fn check_values(recorded: &Value, today: &Value, path: &str) -> Result<(), String> {
    match (recorded, today) {
        (Value::Object(recorded), Value::Object(today)) => recorded.iter().try_for_each(|(key, value)| {
            let path = format!("{path}.{key}");
            check_values(value, today.get(key).ok_or_else(|| format!("{path} is gone"))?, &path)
        }),
        (Value::Array(recorded), Value::Array(today)) if recorded.len() == today.len() => {
            let mut pairs = recorded.iter().zip(today).enumerate();
            pairs.try_for_each(|(at, (recorded, today))| {
                check_values(recorded, today, &format!("{path}[{at}]"))
            })
        }
        _ => check_same(path, recorded, today),
    }
}

/// Every field as `path` and as `path:type`. A line that names its `type` has it before its paths.
fn fields(lines: &[Value]) -> BTreeSet<String> {
    fn add(value: &Value, path: &str, found: &mut BTreeSet<String>) {
        value.as_array().into_iter().flatten().for_each(|element| add(element, path, found));
        for (key, inner) in value.as_object().into_iter().flatten() {
            let kind = match inner {
                Value::Null => "null",
                Value::Bool(_) => "bool",
                Value::Number(_) => "number",
                Value::String(_) => "string",
                Value::Array(_) => "array",
                Value::Object(_) => "object",
            };
            found.extend([format!("{path}{key}"), format!("{path}{key}:{kind}")]);
            add(inner, &format!("{path}{key}."), found);
        }
    }
    let mut found = BTreeSet::new();
    for line in lines {
        add(line, &line["type"].as_str().map(|kind| format!("{kind}/")).unwrap_or_default(), &mut found);
    }
    found
}

/// `name:type` of every metric, and `name{labels}` of every series without the values that depend on who leads, on the folder or on the version.
fn series(page: &str) -> BTreeSet<String> {
    let label = |pair: &str| match pair.split_once('=') {
        Some((label @ ("node" | "peer" | "store" | "version"), _)) => label.into(),
        Some(("what", what)) if what.starts_with("\"clock_ahead_us_") => "what=clock_ahead_us_NODE".into(),
        _ => pair.replace('"', ""),
    };
    let of_line = |line: &str| {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            return Some(declared.replace(' ', ":"));
        }
        let (name, labels) = line.rsplit_once("} ")?.0.split_once('{')?;
        let mut labels: Vec<String> = labels.split(',').map(label).collect();
        labels.sort();
        Some(format!("{name}{{{}}}", labels.join(",")))
    };
    page.lines().filter_map(of_line).collect()
}

#[test]
fn only_added_fields_are_no_difference() {
    let recorded = json!([{ "seq": "1", "postings": [{ "amount": "7" }], "next": null }]);
    for (today, difference) in [
        (json!([{ "seq": "1", "postings": [{ "amount": "7", "new": 1 }], "next": null, "new": 1 }]), None),
        (json!([{ "seq": "1", "postings": [{ "amount": "7" }] }]), Some("[0].next is gone")),
        (json!([{ "seq": 1, "postings": [{ "amount": "7" }], "next": null }]), Some("[0].seq was")),
        (
            json!([{ "seq": "1", "postings": [{ "amount": "8" }], "next": null }]),
            Some("[0].postings[0].amount"),
        ),
        (json!([{ "seq": "1", "postings": [], "next": null }]), Some("[0].postings was")),
        (json!([]), Some(" was")),
    ] {
        match (check_values(&recorded, &today, ""), difference) {
            (Ok(()), None) => {}
            (Err(found), Some(expected)) if found.starts_with(expected) => {}
            (found, _) => panic!("{today}: {found:?}"),
        }
    }
}
