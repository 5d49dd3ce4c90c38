//! The steps that bring the service back: a takeover or a restore, the rejoining of the old nodes, and the failback.
//!
//! Invariant: a step that cannot be undone is marked as a decision, and no takeover is offered while the lost nodes show signs of life.

use std::collections::BTreeSet;
use std::path::Path;

use tercet_backup::{ClusterId, Repository, Settings, Store};
use tercet_ledger::epoch::{Epoch, Standing};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use super::step::{Approval, Shell, Stage, Step, word};
use crate::common::exit::Failure;
use crate::common::output::{hex, utc};
use crate::common::views::{self, NodeView};

const PLAYBOOK: &str = "/usr/share/tercet/ansible/recover.yml";
const JOIN: &str = "start the node with --join, which the service takes from TERCET_OPTIONS.";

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
    let why = "Only if no node is left anywhere: write new.toml with a new cluster name (docs/backup.md), and plan a restore. Keep old disks.";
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

/// The node to ask for a takeover: one with the newest history, and among those one whose logs are intact and reach furthest.
pub(super) fn survivor(views: &[NodeView]) -> Option<&NodeView> {
    let rank = |status: &v1::NodeStatus| {
        let has_logs = status.groups.iter().all(|group| group.last_index > 0 && group.copy.is_none());
        let is_intact = status.groups.iter().all(|group| group.role != "quarantined");
        (
            has_logs,
            status.epoch,
            status.standing == Standing::Pledged.as_str(),
            is_intact,
            status.groups.first().map(|group| group.last_index),
        )
    };
    views.iter().filter(|view| view.status.is_ok()).max_by_key(|view| view.status.as_ref().ok().map(rank))
}

/// A group has no leader. `client` asks only the `survivor`.
pub(super) async fn takeover(client: &Client, survivor: &NodeView, shell: &Shell) -> Result<Stage, Failure> {
    let name = &survivor.info.name;
    if survivor.status.as_ref().is_ok_and(|status| {
        [Standing::Pledged, Standing::Adopting].map(Standing::as_str).contains(&status.standing.as_str())
    }) {
        let restart =
            Step::run("If it asks for a restart, do that first.", format!("systemctl restart tercet@{name}"))
                .on(name, "start");
        let steps =
            vec![Step::run("Finish the takeover.", shell.tercet("takeover --resume")).or(vec![restart])];
        return Ok(Stage { name: "takeover", summary: format!("{name} has begun a takeover"), steps });
    }
    let wait = |why: String| Stage {
        name: "no_leader",
        summary: format!("a group had no leader a moment ago, and {name} cannot take over now: {why}"),
        steps: vec![Step::run(
            "Look at the nodes and their links. Right after a failure, wait a few seconds.",
            shell.tercet("status"),
        )],
    };
    let (mut request, mut choices) = (v1::PlanTakeoverRequest::default(), String::new());
    let plan = loop {
        match client.plan_takeover(request.clone()).await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::TakeoverRefused => {
                // The refusal names a silent voter of the surviving site, which has to be given up explicitly.
                let silent = refusal.message.rsplit_once("--without ").map(|(_, node)| node.to_owned());
                let Some(silent) = silent.filter(|node| !request.without.contains(node)) else {
                    return Ok(wait(refusal.message));
                };
                choices += &format!(" --without {}", word(&silent));
                request.without.push(silent);
            }
            Ok(plan)
                if request.losses.is_empty()
                    && plan.groups.iter().any(|group| group.intact_index.is_some()) =>
            {
                for (group, after_index) in
                    plan.groups.iter().filter_map(|group| Some((group.group, group.intact_index?)))
                {
                    choices += &format!(" --accept-loss {group}:{after_index}");
                    request.losses.push(v1::AcceptedLoss { group, after_index });
                }
            }
            plan => break plan?,
        }
    };
    if !plan.signs_of_life.is_empty() {
        return Ok(wait(plan.signs_of_life.join(", ")));
    }
    let hash = hex(&plan.plan_hash);
    let read = Step::run(
        "Start every node that is left, and read what a takeover gives up.",
        shell.tercet(&format!("takeover --plan{choices}")),
    );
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
    Ok(Stage { name: "takeover", summary, steps })
}

fn takes_part(view: &NodeView, leader: &v1::NodeStatus) -> bool {
    view.status
        .as_ref()
        .is_ok_and(|status| status.epoch == leader.epoch && status.standing == Standing::Member.as_str())
}

/// Whether a node answers, and is the leader of group 0 or one of its voters.
pub(super) fn votes(view: &NodeView, leader: &v1::NodeStatus) -> bool {
    takes_part(view, leader)
        && (view.info.name == leader.node
            || leader.groups.iter().take(1).any(|group| group.voter_ids.contains(&view.info.id)))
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
    let is_silent = |view: &&NodeView| {
        view.status.is_err() && leader.groups.iter().any(|group| group.voter_ids.contains(&view.info.id))
    };
    let silent: Vec<&str> = views.iter().filter(is_silent).map(|view| view.info.name.as_str()).collect();
    let why = "start the node. If it has taken over, that fences the nodes that serve now (docs/disaster-recovery.md).";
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
    let (epoch, groups) = (leader.epoch, views::groups(views));
    let leaders =
        || groups.iter().filter_map(|group| views::leader_of(views, *group)).map(|(_, status)| status);
    let is_missing = |view: &&NodeView| {
        view.info.role == "voter" && leaders().any(|group| !group.voter_ids.contains(&view.info.id))
    };
    let missing: Vec<&NodeView> =
        views.iter().filter(is_missing).filter(|_| epoch > Epoch::FIRST.number).collect();
    let has_old_log = |view: &NodeView| {
        !takes_part(view, leader)
            && view.status.iter().flat_map(|status| &status.groups).any(|group| group.last_index > 0)
    };
    let (absent, joining): (Vec<&NodeView>, Vec<&NodeView>) = missing.iter().partition(|view| {
        has_old_log(view) || groups.iter().any(|group| !views::is_member(views, *group, view.info.id))
    });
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
    let is_silent =
        |node: &&String| absent.iter().all(|view| view.info.name != **node || view.status.is_err());
    let unfenced: Vec<&String> = leader.unfenced.iter().filter(is_silent).collect();
    // The nodes that are back need not wait for the others.
    let absent: Vec<&NodeView> =
        absent.iter().filter(|view| !unfenced.contains(&&view.info.name)).copied().collect();
    let names =
        |nodes: &[&NodeView]| nodes.iter().map(|view| view.info.name.as_str()).collect::<Vec<_>>().join(", ");
    let why = "start the node when its machine is back, and keep clients away until it is fenced.";
    let fence = unfenced.iter().map(|node| start(node, "start", why).or(destroyed(node)));
    let (name, summary, steps) = if !absent.is_empty() {
        let sites: BTreeSet<&str> = absent.iter().map(|view| view.info.site.as_str()).collect();
        let steps = sites.into_iter().flat_map(|site| rejoin(views, &absent, (site, leader), shell));
        ("rejoin", format!("these nodes have not rejoined: {}", names(&absent)), steps.collect())
    } else if unfenced.is_empty() && (!joining.is_empty() || leaders().any(|group| group.alone)) {
        let stopped = joining
            .iter()
            .filter(|view| view.status.is_err())
            .map(|view| start(&view.info.name, "join", JOIN).or(remove(&view.info.name, leader, shell)));
        let vote = Step::run(
            "Let the nodes vote again. This waits until they have caught up, and exits with 1 if one of them cannot vote safely.",
            shell.tercet("failback"),
        );
        ("failback", "the failback is not complete".to_owned(), stopped.chain([vote]).collect())
    } else if !unfenced.is_empty() {
        let chosen = names(&joining).replace(',', "");
        let zones: BTreeSet<&str> =
            joining.iter().filter(|view| view.status.is_ok()).map(|view| view.info.zone.as_str()).collect();
        let vote = (zones.len() > 1).then(|| {
            Step::run(
                "Meanwhile, let the nodes that are back vote.",
                shell.tercet(&format!("failback {chosen}")),
            )
        });
        (
            "fence",
            format!(
                "these nodes are not fenced, and may still acknowledge entries: {}",
                leader.unfenced.join(", ")
            ),
            fence.chain(vote).collect(),
        )
    } else {
        return None;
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
    );
    let stem = format!("rejoin-{site}-{:.8}-{}", leader.cluster_id, leader.epoch);
    let (file, flags) = match shell.approval(|counts| counts.members, &stem, ask) {
        Approval::Given { file, flags } => (file, flags),
        Approval::Missing(steps) => return steps,
    };
    let nodes = || absent.iter().filter(|view| view.info.site == site);
    if Path::new(PLAYBOOK).exists()
        && Path::new("ansible.cfg").exists()
        && nodes().any(|view| view.status.is_ok())
    {
        let approval = if file.is_empty() { String::new() } else { format!(" -e approval={}", word(&file)) };
        let why = "Rejoin the site, fail back, and gather the old directories.";
        return vec![Step::run(why, format!("ansible-playbook {PLAYBOOK} -e site={}{approval}", word(site)))];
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
