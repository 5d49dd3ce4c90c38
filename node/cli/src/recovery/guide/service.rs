//! The steps that bring the service back: a takeover or a restore, the rejoining of the old nodes, and the failback.
//!
//! Invariant: a step that cannot be undone is marked as a decision.

use std::collections::BTreeSet;
use std::path::Path;

use tercet_backup::{ClusterId, Repository, Settings, Store};
use tercet_proto::v1;
use tercet_recovery::guide::service::{self, Failback, Takeover};

use super::step::{Approval, Shell, Stage, Step, word};
use crate::common::exit::Failure;
use crate::common::output::{hex, utc};
use crate::common::views::NodeView;

const PLAYBOOK: &str = "/usr/share/tercet/ansible/recover.yml";
const JOIN: &str = "start the node, which joins the cluster. In a trial it needs --join.";

/// The clusters in a store, each with the time of its newest restore point. The newest comes first. It blocks.
pub(super) fn backed_up_clusters(url: &str) -> Result<Vec<(i64, ClusterId)>, Failure> {
    let (store, mut clusters) = (Store::open(url, &Settings::default())?, Vec::new());
    for cluster in store.clusters()? {
        let repository = Repository::without_key(&store, cluster);
        let points = repository.epochs()?.last().map(|epoch| repository.points(*epoch)).transpose()?;
        clusters.push((points.unwrap_or_default().last().map_or(0, |point| point.time_us), cluster));
    }
    clusters.sort_by_key(|(time_us, _)| std::cmp::Reverse(*time_us));
    Ok(clusters)
}

/// No endpoint answers. `backup` are the flags that name the backup and its key, and `clusters` what its store holds.
pub(super) fn no_answer(error: &str, backup: (String, String), clusters: &[(i64, ClusterId)]) -> Stage {
    // The newest may be a rehearsal's copy, which only a person can tell.
    let (cluster, choice) = match clusters {
        [(time_us, newest), _, ..] => (
            format!(" --cluster {newest}"),
            format!(
                " Of several clusters, this one was backed up last, at {}: check with `tercet backup list` that clients used it.",
                utc(*time_us)
            ),
        ),
        _ => Default::default(),
    };
    let from = if backup.0.is_empty() { " --from URL" } else { &backup.0 };
    let keys = if backup.1.is_empty() { " --key-file FILE" } else { &backup.1 };
    let plan =
        |flag| format!("tercet restore plan{from}{cluster}{keys} --topology new.toml --out plan.json{flag}");
    let why = "Only if no node is left anywhere: write new.toml with a new cluster name (docs/operate/restore.md), and plan a restore. Keep old disks.";
    let run = format!("tercet restore run plan.json --node NODE --data-dir DIR{keys}");
    Stage {
        name: "restore",
        summary: format!("{error}. Start every node that is left, and name all of them with --endpoint"),
        steps: vec![
            Step::run(format!("{why}{choice}"), plan(""))
                .decision()
                .or(vec![Step::run("If the backup has lost records:", plan(" --partial"))]),
            Step {
                action: "restore",
                ..Step::run(
                    "For each voter: restore it into a new directory, and start it. Then start a backup.",
                    run,
                )
            },
        ],
    }
}

/// Restored nodes wait for the other voters, or nodes of two clusters answer. A takeover would be wrong in both cases.
pub(super) fn unfinished_restore(views: &[NodeView], shell: &Shell) -> Option<Stage> {
    let statuses = || views.iter().flat_map(|view| &view.status);
    let clusters: BTreeSet<&str> =
        statuses().map(|status| status.cluster_id.as_str()).filter(|id| !id.is_empty()).collect();
    let waiting = statuses().find_map(|status| {
        let warning =
            status.warnings.iter().find(|warning| warning.starts_with("it is restored from a backup"))?;
        Some(format!("node {}: {warning}", status.node))
    });
    let summary = (clusters.len() > 1)
        .then(|| format!("the nodes belong to {} different clusters", clusters.len()))
        .or(waiting)?;
    let why = "Restore every voter from the same plan.json, and start all of them. Keep the nodes of the original switched off.";
    Some(Stage { name: "no_leader", summary, steps: vec![Step::run(why, shell.tercet("status"))] })
}

/// A group has no leader, and `name` is the node to ask for a takeover.
pub(super) fn takeover(name: &str, takeover: Takeover, shell: &Shell) -> Stage {
    let (choices, plan) = match takeover {
        Takeover::Begun => {
            let restart = Step::run(
                "If it asks for a restart, do that first.",
                format!("systemctl restart tercet@{name}"),
            )
            .on(name, "start");
            let steps = vec![
                Step::run("Finish the takeover.", shell.tercet("takeover --resume"))
                    .routine()
                    .or(vec![restart]),
            ];
            return Stage { name: "takeover", summary: format!("{name} has begun a takeover"), steps };
        }
        Takeover::Refused(why) => {
            let advice = "Look at the nodes and their links. Right after a failure, wait a few seconds.";
            return Stage {
                name: "no_leader",
                summary: format!(
                    "a group had no leader a moment ago, and {name} cannot take over now: {why}"
                ),
                steps: vec![Step::run(advice, shell.tercet("status"))],
            };
        }
        Takeover::Possible { choices, plan } => (choices, plan),
    };
    let without = choices.without.iter().map(|node| format!(" --without {}", word(node)));
    let losses =
        choices.losses.iter().map(|loss| format!(" --accept-loss {}:{}", loss.group, loss.after_index));
    let choices: String = without.chain(losses).collect();
    let hash = hex(&plan.plan_hash);
    let read = Step::run(
        "Start every node that is left, and read what a takeover gives up.",
        shell.tercet(&format!("takeover --plan{choices}")),
    )
    .routine();
    let why = "Take over only if the other nodes are down for good, or no client can reach them. It cannot be undone.";
    let confirm = Step::run(why, shell.tercet(&format!("takeover --confirm {hash}{choices}"))).decision();
    let mut steps = shell.approved(
        |counts| counts.takeover,
        &format!("takeover-{hash:.8}"),
        "the majority is lost",
        confirm,
    );
    // Whoever has asked for an approval has read the plan.
    if steps.first().is_some_and(|first| first.is_decision && !first.command.contains(" --approved ")) {
        steps.insert(0, read);
    }
    let summary =
        format!("no majority is left, so no payment is booked; {} can take over", plan.survivors.join(", "));
    Stage { name: "takeover", summary, steps }
}

/// A node's data directory. If it does not answer, that is taken to lie beside those of the others.
pub(super) fn data_dir(views: &[NodeView], node: &str) -> String {
    let statuses = || views.iter().flat_map(|view| &view.status);
    let own = statuses().find(|status| status.node == node).map(|status| status.data_dir.clone());
    let beside =
        || statuses().find_map(|other| Some(format!("{}{node}", other.data_dir.strip_suffix(&other.node)?)));
    own.or_else(beside).unwrap_or_else(|| format!("/var/lib/tercet/{node}"))
}

fn start(node: &str, action: &'static str, why: &str) -> Step {
    Step::run(why, format!("systemctl start tercet@{node}")).on(node, action)
}

/// The steps that take a node out of the cluster for good.
fn remove(node: &str, leader: &v1::NodeStatus, shell: &Shell) -> Vec<Step> {
    let step = Step::run(
        format!("If no machine takes the place of {node}, remove it."),
        shell.tercet(&format!("member remove {node}")),
    );
    shell.approved(
        |counts| counts.members,
        &format!("remove-{node}-{}", leader.epoch),
        "it is gone for good",
        step.decision(),
    )
}

/// A voter that does not answer may have taken over, and then this is the abandoned side.
pub(super) fn silent_voters(views: &[NodeView], leader: &v1::NodeStatus, shell: &Shell) -> Option<Stage> {
    let silent: Vec<&str> =
        service::silent_voters(views, leader).iter().map(|view| view.info.name.as_str()).collect();
    let why = "start the node. If it has taken over, that fences the nodes that serve now (docs/operate/lose-a-site.md).";
    let steps: Vec<Step> =
        silent.iter().map(|node| start(node, "start", why).or(remove(node, leader, shell))).collect();
    let summary = format!(
        "the cluster serves, but cannot tell whether a silent voter has taken over: {}",
        silent.join(", ")
    );
    (!steps.is_empty()).then_some(Stage { name: "silent", summary, steps })
}

/// The cluster serves. None: no node that a takeover has given up is missing any more.
pub(super) fn failback(views: &[NodeView], leader: &v1::NodeStatus, shell: &Shell) -> Option<Stage> {
    let epoch = leader.epoch;
    let destroyed = |node: &String| {
        let step = Step::run(
            format!("If {node} will never run from its old disk again, say so."),
            shell.tercet(&format!("takeover --destroyed {node}")),
        );
        shell.approved(
            |counts| counts.takeover,
            &format!("destroyed-{node}-{epoch}"),
            "its disk is lost",
            step.decision(),
        )
    };
    let names =
        |nodes: &[&NodeView]| nodes.iter().map(|view| view.info.name.as_str()).collect::<Vec<_>>().join(", ");
    let (name, summary, steps) = match service::failback(views, leader)? {
        Failback::Rejoin(absent) => {
            let sites: BTreeSet<&str> = absent.iter().map(|view| view.info.site.as_str()).collect();
            let steps = sites.into_iter().flat_map(|site| rejoin(views, &absent, (site, leader), shell));
            ("rejoin", format!("these nodes have not rejoined: {}", names(&absent)), steps.collect())
        }
        Failback::Vote(joining) => {
            let stopped = joining
                .iter()
                .filter(|view| view.status.is_err())
                .map(|view| start(&view.info.name, "join", JOIN).or(remove(&view.info.name, leader, shell)));
            let vote = Step::run(
                "Let the nodes vote again. This waits until they have caught up, and exits with 1 if one of them cannot vote safely.",
                shell.tercet("failback"),
            );
            let vote = Step { is_routine: joining.iter().all(|view| view.status.is_ok()), ..vote };
            ("failback", "the failback is not complete".to_owned(), stopped.chain([vote]).collect())
        }
        Failback::Fence { unfenced, may_vote } => {
            let why = "start the node when its machine is back, and keep clients away until it is fenced.";
            let fence = unfenced.iter().map(|node| start(node, "start", why).or(destroyed(node)));
            let chosen = names(&may_vote).replace(',', "");
            let vote = (!may_vote.is_empty()).then(|| {
                Step::run(
                    "Meanwhile, let the nodes that are back vote.",
                    shell.tercet(&format!("failback {chosen}")),
                )
                .routine()
            });
            (
                "fence",
                format!(
                    "these nodes are not fenced, and may still acknowledge entries: {}",
                    leader.unfenced.join(", ")
                ),
                fence.chain(vote).collect(),
            )
        }
    };
    Some(Stage { name, summary: format!("payments are booked in epoch {epoch}, but {summary}"), steps })
}

/// The steps for the `absent` nodes of one site.
fn rejoin(
    views: &[NodeView],
    absent: &[&NodeView],
    (site, leader): (&str, &v1::NodeStatus),
    shell: &Shell,
) -> Vec<Step> {
    let ask = Step::run(
        "Ask for one approval for the whole site.",
        shell.tercet(&format!("rejoin --site {} --reason 'the site is back'", word(site))),
    )
    .routine();
    let nodes = || absent.iter().filter(|view| view.info.site == site);
    let has_playbook = Path::new(PLAYBOOK).exists()
        && Path::new("ansible.cfg").exists()
        && nodes().any(|view| view.status.is_ok());
    // It finds the signatures itself, so it can be named before they exist.
    let playbook = |file: &str| {
        let approval = if file.is_empty() { String::new() } else { format!(" -e approval={}", word(file)) };
        let command = format!("ansible-playbook {PLAYBOOK} -e site={}{approval}", word(site));
        has_playbook.then(|| Step::run("Rejoin the site, fail back, and salvage.", command))
    };
    let stem = format!("rejoin-{site}-{:.8}-{}", leader.cluster_id, leader.epoch);
    let (file, flags) = match shell.approval(|counts| counts.members, &stem, ask) {
        Approval::Given { file, flags } => (file, flags),
        Approval::Missing { file, steps } => return steps.into_iter().chain(playbook(&file)).collect(),
    };
    if let Some(playbook) = playbook(&file) {
        return vec![playbook];
    }
    let of_node = |view: &&NodeView| {
        let node = &view.info.name;
        let replace = |why| Step::run(why, shell.tercet(&format!("member replace {node}{flags}")));
        let rejoin = shell.tercet(&format!("rejoin --data-dir {}{flags}", word(&data_dir(views, node))));
        let rejoin = Step::run("set its old directory aside.", rejoin).on(node, "run");
        let is_empty = |status: &v1::NodeStatus| status.groups.iter().all(|group| group.last_index == 0);
        let stop = Step::run("stop the node.", format!("systemctl stop tercet@{node}")).on(node, "stop");
        let exchange = match &view.status {
            Ok(status) if is_empty(status) => replace("Admit the node with its new disk."),
            Ok(_) => rejoin,
            Err(_) => rejoin.or([
                vec![replace("If its old disk is lost, admit it with a new one:")],
                remove(node, leader, shell),
            ]
            .concat()),
        };
        [stop, exchange, start(node, "join", JOIN)]
    };
    nodes().flat_map(of_node).collect()
}
