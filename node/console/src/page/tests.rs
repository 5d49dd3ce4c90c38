//! Renders every state in both languages.

use std::sync::Arc;

use tercet_proto::canonical::Refused;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::DurabilityClass::{City, Geo};
use tercet_proto::v1::posting::Side;
use tercet_proto::views::NodeView;

use super::*;
use crate::history::{Sample, Span};
use crate::load::drills::{Checked, Digest, Drill, Drills};
use crate::load::holds::Deadline;
use crate::load::journals::{BadSpan, Card, Cards, Statement};
use crate::load::positions::{Cap, Positions, caps_of};
use crate::load::search::{Found, Search, Searched, Voucher, seq_in};
use crate::reader::Problem;

const NOW: i64 = 1_000_000 * SECOND;
const ODD: &str = "<b>清算";
const ESCAPED: &str = "&lt;b&gt;清算";
const LARGEST: &str = "92,233,720,368,547,758.07";

/// The default topology, led by a1.
fn healthy() -> Cluster {
    let names = ["a1", "a2", "b1", "b2", "c1"];
    let loss = |kind: &str, name: &str, nodes: &[&str], entries| v1::LossStatus {
        kind: kind.into(),
        name: name.into(),
        leader_zone: nodes.first().map_or("", |node| &node[..1]).into(),
        leader_nodes: nodes.iter().map(|node| (*node).into()).collect(),
        rpo: vec![v1::LossRpo { durability_class: City.into(), entries, milliseconds: 40 }],
        city_writable: !nodes.is_empty(),
        geo_writable: !nodes.is_empty(),
    };
    let view = |(id, name): (u64, &str)| {
        let mut group = v1::GroupStatus {
            role: if id == 1 { "leader" } else { "follower" }.into(),
            leader_id: 1,
            last_index: 1_200,
            voter_ids: (1..=5).collect(),
            geo_regime: "required".into(),
            classes: [City, Geo]
                .map(|class| v1::ClassStatus { durability_class: class.into(), ..Default::default() })
                .into(),
            ..Default::default()
        };
        if id == 1 {
            let replica = |node_id| v1::ReplicaStatus {
                node_id,
                matched_index: 1_190,
                last_contact_ms: Some(9),
                ..Default::default()
            };
            group.replicas = (1..=5).map(replica).collect();
            group.losses = vec![
                loss("zone", "a", &["b1", "b2"], 0),
                loss("zone", "b", &["a1", "a2"], 0),
                loss("site", "east", &[], 1_234),
            ];
        }
        let (zone, site) = (name[..1].into(), if id == 5 { "west" } else { "east" }.into());
        let info = v1::NodeInfo {
            id,
            name: name.into(),
            zone,
            site,
            client: format!("{name}:7201"),
            ..Default::default()
        };
        let status = v1::NodeStatus {
            node: name.into(),
            epoch: 1,
            standing: "member".into(),
            groups: vec![group],
            ..Default::default()
        };
        NodeView { info, status: Ok(status) }
    };
    let last_indexes = names.iter().map(|name| ((*name).to_owned(), [(0, 1_200)].into())).collect();
    Cluster {
        name: "tercet".into(),
        views: (1..).zip(names).map(view).collect(),
        last_indexes,
        ..Cluster::default()
    }
}

fn node(cluster: &mut Cluster, at: usize) -> &mut v1::NodeStatus {
    cluster.views[at].status.as_mut().unwrap()
}

fn leader(cluster: &mut Cluster) -> &mut v1::GroupStatus {
    &mut node(cluster, 0).groups[0]
}

/// These nodes stop answering, and the others have been without a majority for so long.
fn lose(cluster: &mut Cluster, lost: std::ops::Range<usize>, without_quorum_ms: u64) {
    cluster.views[lost].iter_mut().for_each(|view| view.status = Err(ODD.into()));
    for status in cluster.views.iter_mut().filter_map(|view| view.status.as_mut().ok()) {
        status.groups[0].without_quorum_ms = without_quorum_ms;
    }
}

/// Checks that the English and the Chinese page have their texts, and that neither has users' markup. Returns the English one.
#[track_caller]
fn shows(cluster: &Cluster, history: &History, view: &View, known: &Known, texts: [&[&str]; 2]) -> String {
    let pages = [Lang::English, Lang::Chinese].map(|lang| {
        render(&Context { lang, view, cluster, viewer: Some("human/li.wei"), now_us: NOW }, history, known)
            .into_string()
    });
    for (page, texts) in pages.iter().zip(texts) {
        for text in texts {
            assert!(page.contains(text), "no {text:?} in {page}");
        }
        assert!(!page.contains("<b>") && !page.contains(" style=") && !page.contains('\u{202e}'), "{page}");
        assert_eq!(page.matches("<h1").count(), 1, "{page}");
    }
    pages[0].clone()
}

fn read(content: Content) -> Known {
    Known {
        read: Some(Arc::new(Read {
            content,
            purposes: Default::default(),
            at_us: NOW,
            local: None,
            is_unsalvaged: false,
        })),
        problem: None,
    }
}

#[track_caller]
fn content_shows(view: &View, content: Content, texts: [&[&str]; 2]) -> String {
    shows(&healthy(), &History::default(), view, &read(content), texts)
}

#[test]
fn clearing_alarms_are_shown_once_and_not_from_a_follower_that_lags() {
    let alarm = |kind: &str, journal: &str| v1::ClearingAlarm {
        kind: kind.into(),
        journal: journal.into(),
        message: ODD.into(),
    };
    let mut cluster = healthy();
    node(&mut cluster, 0).clearing_alarms =
        vec![alarm("session_unsettled", "j"), alarm("calendar_run_out", "")];
    node(&mut cluster, 1).clearing_alarms = vec![alarm("cut_off_missed", "j"), alarm("calendar_run_out", "")];
    let view = View::Overview { group: 0, lost: String::new() };
    let texts: [&[&str]; 2] =
        [&["A session is not settled", "journal=j"], &["场次逾期未结算", "营业日历已用尽"]];
    let page = shows(&cluster, &History::default(), &view, &Known::default(), texts);
    assert!(
        page.matches("The calendar has run out").count() == 1 && !page.contains("A cut-off was missed"),
        "{page}"
    );
}

#[test]
fn the_overview_says_each_state_in_a_sentence() {
    type Row = (fn(&mut Cluster), &'static str, &'static [&'static str], &'static [&'static str]);
    let rows: &[Row] = &[
        (
            |_| {},
            "good",
            &["Accepting payments.", "without losing data. Losing node c1 would stop class geo.", "Lag 10"],
            &["正常受理支付。", "任一数据中心"],
        ),
        (|_| {}, "good", &["No backup"], &["暂无备份"]),
        (
            |all| {
                node(all, 0).backup =
                    Some(v1::BackupStatus { age_seconds: 900, stale: true, ..Default::default() });
                node(all, 3).backup = Some(v1::BackupStatus { age_seconds: 7, ..Default::default() });
            },
            "good",
            &["<p id=\"backup\">The backup is 7 s old"],
            &["最近一次备份在 7 秒前"],
        ),
        (
            |all| {
                node(all, 0).backup =
                    Some(v1::BackupStatus { age_seconds: 900, stale: true, ..Default::default() });
                node(all, 0).warnings.push("the backup is stale".into());
            },
            "warn",
            &["Stale", "The backup is 15 min old"],
            &["备份滞后", "15 分钟前"],
        ),
        (
            |all| {
                node(all, 0).unsalvaged.push(v1::UnsalvagedHistory {
                    concerns_production: false,
                    id: "7f".into(),
                    description: ODD.into(),
                })
            },
            "warn",
            &["Not salvaged", "Acknowledged payments may be missing.", "tercet recovery status", ESCAPED],
            &["尚未追补"],
        ),
        (|all| node(all, 1).warnings.push(ODD.into()), "warn", &["1 warning", ESCAPED], &["1 条告警"]),
        (
            |all| lose(all, 1..2, 0),
            "warn",
            &["Node a2 is out of contact.", "Unreachable"],
            &["节点 a2 已失联。"],
        ),
        (
            |all| {
                lose(all, 2..4, 0);
                leader(all).replicas[2..4].iter_mut().for_each(|one| one.last_contact_ms = None);
            },
            "warn",
            &[
                "<strong>Datacenter b is out of contact.</strong>",
                "<em>Accepting payments.</em> Losing node a1 or a2 or c1 would stop payments.",
            ],
            &["<strong>数据中心 b 已失联。</strong>", "若再失去节点 a1 或 a2 或 c1，支付将中断。"],
        ),
        (
            |all| {
                leader(all).committed_index = 1_190;
                leader(all).replicas[1].matched_index = 7;
            },
            "warn",
            &[
                "<strong>Node a2 is behind.</strong>",
                "behind\" data-to=\"a2\"",
                "Losing datacenter b, or any 2 of the nodes a1, b1, b2 and c1, would stop payments.",
            ],
            &["节点 a2 日志落后。"],
        ),
        (
            |all| leader(all).replicas[4].last_contact_ms = Some(9_000),
            "warn",
            &["Cut off", "class=\"lost\" data-to=\"c1\""],
            &["与主节点失联"],
        ),
        (
            |all| leader(all).losses[0].rpo[0].entries = 1,
            "warn",
            &["Losing datacenter a would lose data."],
            &["将丢失数据"],
        ),
        (
            |all| leader(all).classes[1].unreachable = ODD.into(),
            "bad",
            &["class city only."],
            &["仅受理同城级"],
        ),
        (
            |all| leader(all).classes[1].degraded = true,
            "warn",
            &["without the remote city"],
            &["降级为同城确认"],
        ),
        (
            |all| leader(all).classes[1].exhausted = "spent".into(),
            "bad",
            &["class city only."],
            &["仅受理同城级"],
        ),
        (|all| leader(all).alone = true, "warn", &["go on alone"], &["独立运行"]),
        (
            |all| leader(all).classes[0].unreachable = "one zone".into(),
            "bad",
            &["Not accepting payments."],
            &["无法受理支付。"],
        ),
        (
            |all| node(all, 0).warnings.push("appends are refused (DISK_FULL)".into()),
            "bad",
            &["Not accepting"],
            &["无法安全写入"],
        ),
        (|all| lose(all, 0..1, 100), "warn", &["The leader does not answer."], &["主节点无响应。"]),
        (|all| lose(all, 0..2, 2_000), "bad", &["not elected a leader"], &["尚未选出主节点"]),
        (
            |all| lose(all, 0..4, 2_000),
            "bad",
            &[
                "There is no quorum: 1 of 5 nodes answers.",
                "tercet takeover --endpoint c1:7201 --plan",
                "1,200",
            ],
            &["未达到多数派"],
        ),
        (
            |all| lose(all, 2..5, 2_000),
            "bad",
            &["There is no quorum: 2 of 5", "--endpoint a1:7201"],
            &["未达到多数派"],
        ),
        (
            |all| leader(all).replicas.iter_mut().for_each(|one| one.matched_index = 0),
            "good",
            &["Lag 0"],
            &["落后 0 条"],
        ),
        (|all| lose(all, 0..5, 0), "bad", &["No node answers this console."], &["无法连接任何节点"]),
        (
            |all| *all = Cluster { unheard: ODD.into(), ..Cluster::default() },
            "bad",
            &["No node answers", ESCAPED],
            &["集群状态未知"],
        ),
        (
            |all| node(all, 0).epoch = 2,
            "bad",
            &["former epoch still run", "Not fenced", "Epoch 2"],
            &["旧纪元"],
        ),
        (
            |all| {
                node(all, 3).standing = "fenced".into();
                leader(all).replicas[3].last_contact_ms = None;
            },
            "warn",
            &["Fenced"],
            &["已隔离"],
        ),
        (
            |all| {
                node(all, 0).groups.push(v1::GroupStatus {
                    group: 1,
                    voter_ids: (1..=5).collect(),
                    ..Default::default()
                })
            },
            "bad",
            &["Not accepting payments.", "Group 1"],
            &["复制组 1"],
        ),
    ];
    for (change, tone, english, chinese) in rows {
        let mut cluster = healthy();
        change(&mut cluster);
        let page = shows(
            &cluster,
            &History::default(),
            &View::of(Screen::Overview),
            &Known::default(),
            [english, chinese],
        );
        assert!(page.contains(&format!("class=\"headline {tone}\"")), "{english:?} is not {tone}");
        assert_eq!(page.contains("Any one datacenter"), *tone == "good", "{english:?}");
    }
}

/// The node at `from` gets no answer from the one at `to`.
fn cut(cluster: &mut Cluster, from: usize, to: usize) {
    let node_id = cluster.views[to].info.id;
    node(cluster, from).links.push(v1::LinkStatus { node_id, silent_ms: 5_000, ..Default::default() });
}

#[test]
fn the_banner_begins_with_the_cause_and_the_map_draws_it() {
    type Row = (fn(&mut Cluster), [&'static str; 2], &'static [&'static str], &'static [&'static str]);
    let rows: &[Row] = &[
        (
            |all| cut(all, 4, 2),
            ["The link between b1 and c1 is dead.", "节点 b1 与 c1 之间的链路已中断。"],
            &["class=\"dead\" data-from=\"b1\" data-to=\"c1\"", "No link to c1", "No link to b1"],
            &["与 c1 链路中断"],
        ),
        (
            |all| {
                (0..4).for_each(|other| cut(all, other, 4));
                leader(all).replicas[4].last_contact_ms = Some(9_000);
            },
            ["Datacenter c is out of contact.", "数据中心 c 已失联。"],
            &["class=\"lost\" data-to=\"c1\"", "badge bad\">Cut off<"],
            &["badge bad\">已失联<"],
        ),
        (
            |all| [(1, 2), (1, 3), (2, 3)].into_iter().for_each(|(from, to)| cut(all, from, to)),
            ["The links from a2 and b1 to b2 are dead.", "节点 a2 和 b1 与 b2 之间的链路已中断。"],
            &["The link between a2 and b1 is dead."],
            &[],
        ),
        (
            |all| {
                lose(all, 1..2, 0);
                cut(all, 2, 1);
                cut(all, 2, 4);
            },
            ["Node a2 is out of contact.", "节点 a2 已失联。"],
            &["The link between b1 and c1 is dead.", ">No link to c1<"],
            &[],
        ),
        (
            |all| {
                node(all, 3).flush_us = 120_000;
                leader(all).committed_index = 1_190;
                leader(all).replicas[3].matched_index = 7;
            },
            ["Node b2 has a slow disk: a flush takes 120 ms.", "节点 b2 磁盘缓慢，刷盘耗时达 120 毫秒。"],
            &["Node b2 is behind.", "Slow disk: 120 ms"],
            &["磁盘缓慢：120 毫秒"],
        ),
        (
            |all| (node(all, 0).flush_us, node(all, 2).flush_us) = (60_000, 90_000),
            [
                "Nodes a1 and b1 have slow disks: a flush takes up to 90 ms.",
                "节点 a1 和 b1 磁盘缓慢，刷盘耗时达 90 毫秒。",
            ],
            &["tile warn leader", "Slow disk: 60 ms"],
            &[],
        ),
        (
            |all| node(all, 1).encryption_lost = true,
            ["Node a2 is no longer encrypted.", "节点 a2 已不再加密。"],
            &["Not encrypted"],
            &["未加密"],
        ),
        (
            |all| node(all, 0).unsalvaged.push(v1::UnsalvagedHistory::default()),
            ["Acknowledged payments may be missing.", "已确认的支付可能仍有缺失。"],
            &[],
            &[],
        ),
        (
            |all| node(all, 1).warnings.push(ODD.into()),
            ["Node a2 has a warning.", "节点 a2 有告警。"],
            &[],
            &[],
        ),
    ];
    for (change, causes, english, chinese) in rows {
        let (mut cluster, view) = (healthy(), View::of(Screen::Overview));
        change(&mut cluster);
        let page =
            |texts: [&[&str]; 2]| shows(&cluster, &History::default(), &view, &Known::default(), texts);
        let [first, chinese_first] = causes.map(|cause| format!("<h1><strong>{cause}</strong>"));
        page([&[&first, "<em>Accepting payments.</em>"], &[&chinese_first, "<em>正常受理支付。</em>"]]);
        assert!(!page([english, chinese]).contains("without losing data"), "{causes:?}");
    }
}

/// Every node probes every other. `silent` says for how long one has had no answer from another.
fn probe(cluster: &mut Cluster, silent: impl Fn(&str, &str) -> u64) {
    let all: Vec<v1::NodeInfo> = cluster.views.iter().map(|view| view.info.clone()).collect();
    for (at, from) in all.iter().enumerate() {
        let link = |to: &v1::NodeInfo| v1::LinkStatus {
            node_id: to.id,
            silent_ms: silent(&from.name, &to.name),
            ..Default::default()
        };
        node(cluster, at).links = all.iter().filter(|to| to.id != from.id).map(link).collect();
    }
}

#[test]
fn a_datacenter_is_out_of_contact_unless_another_one_still_reaches_it() {
    const LOST: &str = "Datacenter b is out of contact.";
    const PARTED: &str = "The link between datacenters a and b is dead.";
    fn across(from: &str, to: &str, zones: [&str; 2]) -> bool {
        [&from[..1], &to[..1]] == zones || [&to[..1], &from[..1]] == zones
    }
    fn around_b(from: &str, to: &str) -> bool {
        from.starts_with('b') != to.starts_with('b')
    }
    // The links' silence, the nodes that the leader has never heard, whether it leads, the headline, and how many links are drawn as dead.
    type Row = (fn(&str, &str) -> u64, std::ops::Range<usize>, bool, &'static str, usize);
    let rows: &[Row] = &[
        (|_, _| 0, 2..4, true, LOST, 0),
        (|from, to| if (from, to) == ("a2", "b2") { 1_500 } else { 0 }, 2..4, true, LOST, 0),
        (|from, to| if around_b(from, to) { 5_000 } else { 0 }, 2..4, true, LOST, 0),
        (|from, to| if around_b(from, to) { 5_000 } else { 0 }, 0..0, false, LOST, 0),
        (|from, to| if around_b(from, to) { 5_000 } else { 0 }, 1..5, true, LOST, 0),
        (
            |from, to| {
                if across(from, to, ["a", "b"]) { 5_000 } else { u64::from((from, to) == ("c1", "b1")) }
            },
            2..4,
            true,
            LOST,
            0,
        ),
        (|from, to| if across(from, to, ["a", "b"]) { 1_500 } else { 0 }, 2..4, true, LOST, 0),
        (|from, to| if across(from, to, ["a", "b"]) { 5_000 } else { 0 }, 2..4, true, PARTED, 4),
        (|from, to| if across(from, to, ["a", "b"]) { 5_000 } else { 0 }, 0..0, false, PARTED, 4),
        (
            |from, to| if (from, to) == ("a1", "b1") { 5_000 } else { 0 },
            2..3,
            true,
            "The link between a1 and b1 is dead.",
            1,
        ),
        (|_, _| 0, 1..5, true, "Payments wait for a node to catch up.", 0),
    ];
    for (row, (silent, unheard, is_led, headline, dead)) in rows.iter().enumerate() {
        let mut cluster = healthy();
        probe(&mut cluster, silent);
        leader(&mut cluster).replicas[unheard.clone()].iter_mut().for_each(|one| one.last_contact_ms = None);
        if !is_led {
            lose(&mut cluster, 0..0, 2_000);
        }
        cluster.heard_us =
            cluster.views.iter().map(|view| (view.info.name.clone(), NOW - SECOND / 2)).collect();
        let page =
            shows(&cluster, &History::default(), &View::of(Screen::Overview), &Known::default(), [&[], &[]]);
        assert!(page.contains(&format!("<h1><strong>{headline}</strong>")), "row {row}: {page}");
        assert_eq!(page.matches("class=\"dead\"").count(), *dead, "row {row}");
        assert_eq!(page.contains("out of contact"), *headline == LOST, "row {row}");
        assert!(!page.contains(">Down<") && !page.contains("Heard 500 ms ago"), "row {row}: {page}");
    }
}

#[test]
fn without_a_quorum_a_node_that_has_not_restarted_is_read() {
    let mut cluster = healthy();
    lose(&mut cluster, 0..3, 60_000);
    (node(&mut cluster, 3).uptime_seconds, node(&mut cluster, 4).uptime_seconds) = (900, 20);
    node(&mut cluster, 4).groups[0].applied_index = 7;
    assert_eq!(crate::watch::best_copy(&cluster.views), Some("b2"));
    node(&mut cluster, 4).uptime_seconds = 900;
    assert_eq!(crate::watch::best_copy(&cluster.views), Some("c1"));
}

/// What the console cannot reach is down only if a node that answers misses it, too.
#[test]
fn lack_of_contact_is_not_called_an_outage() {
    let overview = |cluster: &Cluster, texts: [&[&str]; 2]| {
        shows(cluster, &History::default(), &View::of(Screen::Overview), &Known::default(), texts)
    };
    for (lost, english, chinese) in [
        (0..5, "cannot see the cluster", "无法观测集群"),
        (0..2, "cannot see the leader", "无法观测主节点"),
        (2..4, "Accepting payments.", "正常受理支付。"),
    ] {
        let mut cluster = healthy();
        lose(&mut cluster, lost, 0);
        let page = overview(&cluster, [&[english, ">Unknown<"], &[chinese, ">状态不明<"]]);
        for claim in [">Down<", "no leader", "No leader", "Stopped", "tercet takeover"] {
            assert!(!page.contains(claim), "{claim:?} in {page}");
        }
    }
    let mut cluster = healthy();
    lose(&mut cluster, 4..5, 0);
    leader(&mut cluster).replicas[4].last_contact_ms = Some(9_000);
    overview(&cluster, [&[">Down<"], &[">不可用<"]]);
    lose(&mut cluster, 0..2, 2_000);
    overview(&cluster, [&[">Down<", "have no leader", ">No leader<"], &["没有主节点"]]);
}

#[test]
fn a_switch_greys_its_area_and_says_what_the_leader_says() {
    let mut history = History::default();
    history.add_sample(Sample { at_us: NOW, entries_a_second: Some(12_345), ..Sample::default() });
    let with = |lost: &str, texts| {
        shows(&healthy(), &history, &View::Overview { group: 0, lost: lost.into() }, &Known::default(), texts)
    };
    let page = with(
        "zone:a",
        [&["b1 or b2 would lead.", "Still writable: city, geo.", "12,345"], &["将由 b1 或 b2 担任主节点。"]],
    );
    assert_eq!(
        [" gone\"", " next\"", "aria-checked=\"true\""].map(|mark| page.matches(mark).count()),
        [1, 2, 1]
    );
    with(
        "site:east",
        [&["nobody would lead", "Still writable: nothing.", "1,234 entries (40 ms)"], &["将丢失 1,234 笔"]],
    );
}

#[test]
fn nodes_show_their_latency_and_disk_and_whether_they_can_be_spared() {
    let (mut cluster, mut history) = (healthy(), History::default());
    let b1 = node(&mut cluster, 2);
    b1.disk_space =
        Some(v1::DiskSpace { free_bytes: 3 << 29, total_bytes: 100 << 30, reserve_bytes: 1 << 20 });
    b1.data_dir = ODD.into();
    for (ago, count) in [(2, 5), (0, 15)] {
        b1.append_latency_counts = vec![0, 0, count, 0];
        history.latencies.entry("b1".into()).or_default().add(NOW - ago * SECOND, b1);
    }
    let page = |view: &View, texts| shows(&cluster, &history, view, &Known::default(), texts);
    let of = |name: &str| View::Node { name: name.into() };
    let figures: [&[&str]; 2] =
        [&["1.5 GiB free of 100.0 GiB", "Nearly full", "0.75 ms", "0.99 ms"], &["可用 1.5 GiB"]];
    assert!(page(&View::of(Screen::Overview), figures).contains("href=\"node?name=b1&amp;lang=en\""));
    page(&of("b1"), figures);
    page(&of("b1"), [&["can be spared now", ESCAPED], &["可以停机"]]);
    page(&of("c1"), [&["class geo would stop"], &["异地级支付将中断"]]);
    page(&of(ODD), [&["no such node", ESCAPED], &["没有此节点"]]);
}

#[test]
fn events_have_lanes_and_a_list_or_name_the_role() {
    let (mut cluster, mut history, view) = (healthy(), History::default(), View::of(Screen::Events));
    shows(&cluster, &history, &view, &Known::default(), [&["No event is known."], &["暂无事件"]]);
    for (node, kind) in [
        ("a1", "leader_ready"),
        ("a1", "fault_imposed"),
        ("a1", "peer_lost"),
        ("b1", "peer_lost"),
        ("b1", "novel"),
    ] {
        history.observed.entry(node.into()).or_default().add(Span { from: NOW - 20 * SECOND, to: NOW });
        history.add_event(v1::Event {
            at_us: NOW - 9 * SECOND,
            node: node.into(),
            kind: kind.into(),
            message: ODD.into(),
            group: 0,
        });
    }
    let english = [
        "Contact lost",
        "<td>a1 b1</td>",
        "novel",
        "class=\"led\" x=\"85.00%\"",
        "class=\"drill\" x=\"85.00%\"",
    ];
    shows(&cluster, &history, &view, &Known::default(), [&english, &["节点失联", "演练故障注入"]]);
    cluster.hides_events = true;
    assert!(
        !shows(&cluster, &history, &view, &Known::default(), [&["roles: monitor"], &["需要以下角色"]])
            .contains("Contact lost")
    );
}

#[test]
fn drills_show_their_verdicts_and_what_is_known_of_their_digests() {
    content_shows(
        &View::Drills,
        Content::Drills(Drills::default()),
        [&["No drill is known", "--reports"], &["暂无演练"]],
    );
    for (verdict, digest, texts) in [
        (
            "passed",
            Digest::Matches,
            [&["Passed", "Digest matches", "2,001 ms", "Too slow"][..], &["摘要与 _drills 一致"]],
        ),
        ("failed: <b>", Digest::Differs, [&["Failed", "Digest differs", "Altered"], &["未通过", "不一致"]]),
        ("aborted: x", Digest::NotRecorded, [&["Aborted", "Not recorded"], &["已中止"]]),
        ("refused: x", Digest::AuditorOnly, [&["Refused", "Only an auditor"], &["仅审计员"]]),
        ("observed: x", Digest::Unchecked, [&["Observed only", "not checked"], &["摘要未核验"]]),
        ("", Digest::NoReport, [&["Unknown", "no report here"], &["此处无报告"]]),
    ] {
        let drill = Drill {
            id: ODD.into(),
            verdict: verdict.into(),
            recovery_ms: Some(2_001),
            target_ms: Some(2_000),
            ..Drill::default()
        };
        let drills = vec![Checked { drill, sha256: Some("ab".into()), digest }];
        content_shows(
            &View::Drills,
            Content::Drills(Drills { drills, unreadable: vec![ODD.into()], ..Drills::default() }),
            texts,
        );
    }
}

fn journal() -> v1::Journal {
    v1::Journal {
        name: "cnaps".into(),
        currencies: vec![v1::Currency { code: "CNY".into(), digits: Some(2) }],
        business_date: "2026-01-05".into(),
        head: Some(v1::Head { seq: 9, ..Default::default() }),
        days: v1::DaysRule::Sessions.into(),
        ..Default::default()
    }
}

fn payment(seq: u64) -> v1::StoredEntry {
    let posting = |account: &str, side: Side| v1::Posting {
        account: account.into(),
        side: side.into(),
        amount: i64::MAX,
        currency: "CNY".into(),
    };
    let postings = vec![posting(ODD, Side::Debit), posting("BANK-B", Side::Credit)];
    let entry = v1::Entry {
        key: "<b>\u{202e}".into(),
        kind: v1::entry::Kind::Payment.into(),
        postings,
        payload: ODD.into(),
        ..Default::default()
    };
    v1::StoredEntry {
        seq,
        entry: Some(entry),
        accounting_date: "2026-01-05".into(),
        author: ODD.into(),
        ..Default::default()
    }
}

fn refused(seq: u64) -> v1::StoredEntry {
    let refusal = v1::Refusal { reason: "LIMIT_EXCEEDED".into(), message: ODD.into(), ..Default::default() };
    v1::StoredEntry { refused: Some(refusal), ..payment(seq) }
}

#[test]
fn journals_and_entries_are_exact_and_users_text_stays_text() {
    let cards = Cards {
        cards: vec![Card { journal: journal(), session: None, rate: Some(1_500) }],
        next_page: ODD.into(),
        at_us: NOW,
    };
    content_shows(
        &View::of(Screen::Journals),
        Content::Journals(cards),
        [&["1,500", "More journals"], &["营业日"]],
    );
    content_shows(
        &View::of(Screen::Journals),
        Content::Journals(Cards::default()),
        [&["no journal here"], &["暂无账簿"]],
    );
    let span =
        View::Span { journal: "cnaps".into(), since: "2026-01-05T14:00".into(), until: String::new(), to: 0 };
    content_shows(
        &span,
        Content::Span(
            journal(),
            Ok(crate::load::journals::Span { entries: vec![payment(7)], first_seq: 3, count: 5 }),
        ),
        [&["14%3A00&amp;to=6", "5 entries in this time"], &["起始时间", "共 5 笔"]],
    );
    for (why, english, chinese) in [
        (BadSpan::Reversed, "The end lies before the beginning.", "截止时间早于起始时间"),
        (BadSpan::NoTime(ODD.into()), "is not a time.", "不是有效的时间"),
    ] {
        let texts: [&[&str]; 2] = [&[english, "value=\"2026-01-05T14:00\""], &[chinese]];
        content_shows(&span, Content::Span(journal(), Err(why)), texts);
    }
    let references = v1::References {
        end_to_end_id: "NOTPROVIDED".into(),
        transaction_id: "TX-8".into(),
        ..Default::default()
    };
    let entry = v1::Entry { key: "iso:7f".into(), references: Some(references), ..Default::default() };
    let imported = Content::Entries(journal(), vec![v1::StoredEntry { entry: Some(entry), ..payment(7) }]);
    content_shows(&View::entries("cnaps"), imported, [&["TX-8"], &["TX-8"]]);
    let entries = || Content::Entries(journal(), vec![payment(7), refused(6)]);
    let english = [LARGEST, ESCAPED, "Refused: A limit would be exceeded", "Pause", "to=5"];
    content_shows(&View::entries("cnaps"), entries(), [&english, &["已拒绝：超出限额", LARGEST]]);
    content_shows(
        &View::Entries { journal: "cnaps".into(), to: 7 },
        entries(),
        [&["Paused: 2 entries newer", "Resume"], &["已暂停"]],
    );
    content_shows(
        &View::entries("cnaps"),
        Content::Entries(journal(), Vec::new()),
        [&["no entry yet"], &["暂无分录"]],
    );
}

#[test]
fn a_voucher_says_what_has_become_of_its_entry_and_a_search_where_it_has_looked() {
    let voucher = |stored: v1::StoredEntry| Voucher {
        journal: journal(),
        trail: vec![stored.clone(), refused(8)],
        stored,
        deadline: None,
        searched: Some(Ok(Searched::default())),
    };
    let undone = v1::StoredEntry { undone: Some(v1::Undone::default()), ..payment(7) };
    let held = v1::StoredEntry {
        fate: Some(v1::Fate { state: v1::fate::State::Voided.into(), by_seq: 8, ..Default::default() }),
        ..payment(7)
    };
    for (stored, texts) in [
        (payment(7), [&["Booked", "Debit", LARGEST, "#8"][..], &["借方", "贷方", "已记账"]]),
        (refused(7), [&["no effect on any balance"], &["不影响任何余额"]]),
        (undone, [&["Undone"], &["已全额退回"]]),
        (held, [&["Voided"], &["已解圈"]]),
    ] {
        content_shows(&View::entry("cnaps", 7), Content::Entry(Box::new(voucher(stored))), texts);
    }
    let early = Voucher { searched: None, ..voucher(payment(7)) };
    content_shows(
        &View::entry("cnaps", 7),
        Content::Entry(Box::new(early)),
        [&["Looking for linked"], &["正在查找"]],
    );
    let view = View::Search { text: ODD.into(), journal: String::new(), from: String::new() };
    let period =
        v1::Period { from_date: "2026-01-02".into(), to_date: "2026-01-05".into(), ..Default::default() };
    let nothing =
        Found { journal: journal(), searched: Some(Searched { period, is_whole: true }), ..Found::default() };
    let failed =
        Found { problem: Some(Problem::Refused(Reason::LevelRefused, ODD.into())), ..nothing.clone() };
    for (found, texts) in [
        (
            nothing.clone(),
            [
                &["Nothing was found.", "(1): cnaps", "from 2026-01-02 to 2026-01-05"][..],
                &["未找到结果", "搜索范围"],
            ],
        ),
        (failed, [&["cnaps was not searched completely", "higher cluster level"], &["未能完整搜索"]]),
        (
            Found { entries: vec![payment(7)], is_account: true, ..nothing },
            [&["Found in cnaps", "Statement of"], &["对账单"]],
        ),
    ] {
        content_shows(
            &view,
            Content::Search(Box::new(Search { journals: vec![found], ..Search::default() })),
            texts,
        );
    }
}

#[test]
fn an_open_hold_shows_its_deadline_and_is_not_called_booked() {
    let time = |is_own, is_suspended| Deadline::Time { at_us: NOW + 150 * SECOND, is_own, is_suspended };
    for (deadline, english, chinese) in [
        (
            time(true, false),
            "13:49:10 UTC.</strong> It has its own time-out of 2 min 30 s.",
            "自带 2 分钟 30 秒的超时",
        ),
        (time(false, false), "time-out was 2 min 30 s when", "账簿的超时为 2 分钟 30 秒"),
        (time(false, true), "13:49:10 UTC is suspended.", "超时已暂停"),
        (Deadline::Date("2026-01-06".into()), "Expires with business date 2026-01-06.", "营业日 2026-01-06"),
        (
            Deadline::Time { at_us: NOW, is_own: true, is_suspended: false },
            "13:46:40 UTC has passed.",
            "已于",
        ),
        (Deadline::Never, "No deadline.", "无截止时间"),
        (Deadline::Unknown, "deadline is not known", "截止时间未知"),
    ] {
        let stored = v1::StoredEntry {
            entry: Some(v1::Entry { kind: v1::entry::Kind::Hold.into(), ..Default::default() }),
            fate: Some(v1::Fate { state: v1::fate::State::Open.into(), ..Default::default() }),
            recorded_at_us: NOW,
            ..payment(7)
        };
        let [badge, chinese_badge] =
            if deadline.has_passed(NOW) { ["Overdue", "尚未解圈"] } else { ["Open hold", "圈存中"] };
        let voucher = Voucher {
            journal: journal(),
            stored,
            deadline: Some(deadline),
            trail: Vec::new(),
            searched: None,
        };
        let texts: [&[&str]; 2] = [&[english, badge], &[chinese, chinese_badge]];
        let page = content_shows(&View::entry("cnaps", 7), Content::Entry(Box::new(voucher)), texts);
        assert!(!page.contains("Booked"), "{page}");
    }
}

#[test]
fn a_voucher_says_how_its_payment_was_undone_also_through_a_hold() {
    use v1::entry::Kind::{Hold, Payment, Post, Reversal};
    use v1::link::Relation::{Posts, Returns, Reverses};
    // `left`: how many postings can still be undone.
    let entry = |key: &str,
                 kind: v1::entry::Kind,
                 link: Option<(v1::link::Relation, &str)>,
                 left: Option<usize>| {
        let link = link.map(|(relation, key)| {
            Box::new(v1::Link { relation: relation.into(), key: key.into(), ..Default::default() })
        });
        v1::StoredEntry {
            entry: Some(v1::Entry { key: key.into(), kind: kind.into(), link, ..Default::default() }),
            undone: left
                .map(|left| v1::Undone { left: vec![v1::Posting::default(); left], ..Default::default() }),
            ..Default::default()
        }
    };
    let (hold, paid) = (|| entry("h", Hold, None, None), |left| entry("p", Payment, None, Some(left)));
    let post = |key, left| entry(key, Post, Some((Posts, "h")), left);
    let undo = |relation| entry("r", Reversal, Some((relation, "p")), None);
    let in_vain = v1::StoredEntry { refused: Some(v1::Refusal::default()), ..undo(Reverses) };
    for (trail, english, chinese) in [
        (vec![paid(0), undo(Reverses)], ">Reversed<", "已全额冲正"),
        (vec![paid(0), undo(Returns), in_vain], ">Returned<", "已全额退汇"),
        (vec![paid(2), undo(Returns)], ">Returned in part<", "已部分退汇"),
        (vec![paid(0), undo(Returns), undo(Reverses)], ">Undone<", "已全额退回"),
        (vec![hold(), post("p", Some(0)), undo(Reverses)], ">Reversed<", "已全额冲正"),
        (
            vec![hold(), post("p", Some(0)), post("q", None), undo(Returns)],
            ">Returned in part<",
            "已部分退汇",
        ),
    ] {
        let searched = Some(Ok(Searched { is_whole: true, ..Searched::default() }));
        let voucher =
            Voucher { journal: journal(), stored: trail[0].clone(), deadline: None, trail, searched };
        content_shows(&View::entry("cnaps", 7), Content::Entry(Box::new(voucher)), [&[english], &[chinese]]);
    }
}

#[test]
fn pages_of_entries_lead_to_their_neighbours() {
    // The newest and the oldest seq of a page, in a list from 11 to 200.
    for (shown, expected) in [
        ([200, 151], [None, Some(150)]),
        ([150, 101], [Some(0), Some(100)]),
        ([100, 51], [Some(150), Some(50)]),
        ([50, 11], [Some(100), None]),
    ] {
        assert_eq!(journals::neighbours(&shown.map(payment), 11, 200), expected);
    }
}

#[test]
fn a_refused_voucher_says_for_which_account_and_by_how_much() {
    for (refusal, english, chinese) in [
        (
            Refused::at(Reason::LimitExceeded, 0).with(123_456),
            "清算</bdi>: short by 1,234.56 CNY.",
            "差额 1,234.56 CNY",
        ),
        (Refused::at(Reason::HoldExceeded, 1).with(5), "BANK-B</bdi>: 0.05 CNY is left.", "剩余 0.05 CNY"),
        (Refused::at(Reason::AccountFrozen, 1), "Account <bdi>BANK-B</bdi>: ", "账户 <bdi>BANK-B</bdi>："),
        (Refused::new(Reason::ReversedAlready).with(4), ">#4</a>", "参见"),
    ] {
        let stored = v1::StoredEntry { refused: Some(refusal.refusal().into_message()), ..payment(7) };
        let voucher =
            Voucher { journal: journal(), stored, deadline: None, trail: Vec::new(), searched: None };
        content_shows(&View::entry("cnaps", 7), Content::Entry(Box::new(voucher)), [&[english], &[chinese]]);
    }
}

#[test]
fn a_search_says_what_it_takes_and_offers_a_bare_number_as_a_seq() {
    for (asked, is_offered) in [("9", true), ("10", false), ("#9", false), ("", false)] {
        let view = View::Search { text: asked.into(), journal: String::new(), from: String::new() };
        let journals = vec![Found { journal: journal(), ..Found::default() }];
        let content = Content::Search(Box::new(Search { journals, ..Search::default() }));
        let page = content_shows(&view, content, [&["such as #17"], &["例如 #17"]]);
        assert_eq!(page.contains("Show the entry with seq"), is_offered, "{asked:?}");
    }
    assert_eq!(["#1,234", "＃ 17", "17", "#0"].map(seq_in), [Some(1_234), Some(17), None, None]);
}

#[test]
fn accounts_statements_and_days_are_shown() {
    let balance = v1::Balance {
        account: ODD.into(),
        currency: "CNY".into(),
        balance: "-18446744073709551614".into(),
        ..Default::default()
    };
    let page = v1::GetBalancesResponse { balances: vec![balance], ..Default::default() };
    let view = View::Accounts { journal: "cnaps".into(), page: String::new() };
    content_shows(
        &view,
        Content::Accounts(journal(), page),
        [&["-184,467,440,737,095,516.14", ESCAPED], &["余额"]],
    );
    let totals = vec![v1::DayBalance { currency: "CNY".into(), closing: "7".into(), ..Default::default() }];
    for (totals, next_page, texts) in [
        (Some(totals.clone()), "", [&["Closing", "0.07", LARGEST, "TX-8"][..], &["期末余额"]]),
        (
            Some(totals),
            "p",
            [&["Closing", "page=p", "Brought forward</dt><dd>92,233,720,368,547,758.12"], &["下一页"]],
        ),
        (None, "p", [&["last pages", "tercet statement", "Carried forward</dt><dd>0.05"], &["期间合计"]]),
    ] {
        let line = v1::StatementLine {
            amount: i64::MAX,
            side: Side::Debit.into(),
            currency: "CNY".into(),
            balance: "5".into(),
            references: Some(v1::References { transaction_id: "TX-8".into(), ..Default::default() }),
            ..Default::default()
        };
        let has_totals = totals.is_some();
        let statement =
            Statement { totals, lines: vec![line], next_page: next_page.into(), ..Statement::default() };
        let page = content_shows(
            &View::statement("cnaps", ODD, ""),
            Content::Statement(journal(), statement),
            texts,
        );
        assert_eq!(
            [page.contains("Closing"), page.contains("Carried forward")],
            [has_totals, !next_page.is_empty()]
        );
    }
    let view = View::Days { journal: "cnaps".into(), date: String::new() };
    let days = [0, 9].map(|seal_seq| v1::Day { date: "2026-01-05".into(), seal_seq, ..Default::default() });
    content_shows(
        &view,
        Content::Days(journal(), days.into()),
        [&["Sealed", "not sealed", "tercet day seal 2026-01-05"], &["已封账", "日切"]],
    );
    content_shows(
        &view,
        Content::Days(journal(), Vec::new()),
        [&["No business date is frozen"], &["暂无已关账"]],
    );
}

#[test]
fn positions_are_sorted_and_their_sum_is_computed_from_all_rows() {
    let view = View::positions("cnaps", 1);
    let row = |participant: String, minor: i64| v1::Position {
        participant,
        currency: "CNY".into(),
        position: minor.to_string(),
        ..Default::default()
    };
    let settled = v1::SessionSettlement {
        currency: "CNY".into(),
        stage: v1::settlement::Stage::Final.into(),
        reference: ODD.into(),
        ..Default::default()
    };
    let session =
        v1::Session { number: 1, round: 1, closed: true, settlements: vec![settled], ..Default::default() };
    let whole = Positions {
        journal: journal(),
        near: vec![session.clone()],
        session,
        rows: (-50..=50).rev().map(|minor| row(format!("bank{minor}"), minor)).collect(),
        is_whole: true,
        caps: [1_000, 999, 10]
            .map(|used| Cap {
                account: ODD.into(),
                currency: "CNY".into(),
                cap: 1_000,
                available: 1_000 - used,
            })
            .into(),
        ..Positions::default()
    };
    let with = |read: Positions, texts| content_shows(&view, Content::Positions(Some(Box::new(read))), texts);
    let page = with(
        whole.clone(),
        [
            &["Sums to zero", "61 more", "CNY settled", "Used up", "Nearly used up", "99 %"],
            &["轧差平衡", "已结算"],
        ],
    );
    assert!(page.find("bank-50") < page.find("bank-49") && page.find("bank-49") < page.find("bank50"));
    let mut uneven = whole.clone();
    uneven.rows[50].position = "1".into();
    with(uneven.clone(), [&["Does not sum to zero"], &["轧差不平"]]);
    with(
        Positions { is_whole: false, next_page: "p".into(), ..uneven },
        [&["Not of one moment", "covers only"], &["非同一时点"]],
    );
    with(
        Positions { rows: Vec::new(), caps: Vec::new(), ..whole },
        [&["Nothing is booked", "has a debit cap"], &["暂无发生额"]],
    );
    content_shows(&view, Content::Positions(None), [&["no positions"], &["没有头寸"]]);
}

#[test]
fn only_a_floor_below_zero_is_a_debit_cap() {
    let limit = |currency: &str, floor| v1::Limit { currency: currency.into(), floor, ceiling: None };
    let limits = vec![
        limit("CNY", Some(-1_000)),
        limit("USD", Some(i64::MIN + 1)),
        limit("GBP", Some(tercet_proto::limits::NO_FLOOR)),
        limit("EUR", Some(0)),
        limit("JPY", None),
    ];
    let balances =
        vec![v1::Balance { currency: "CNY".into(), available: "250".into(), ..Default::default() }];
    let account = v1::Account {
        rule: Some(v1::AccountRule { limits, ..Default::default() }),
        balances,
        ..Default::default()
    };
    assert_eq!(
        caps_of(&account).iter().map(|cap| (cap.used(), cap.per_mille())).collect::<Vec<_>>(),
        [(750, 750), (0, 0)]
    );
}

#[test]
fn data_that_is_missing_local_or_old_says_so() {
    let view = View::entries("cnaps");
    let with = |known: &Known, texts| shows(&healthy(), &History::default(), &view, known, texts);
    let failed = |problem| Known { read: None, problem: Some(problem) };
    with(&Known::default(), [&["Reading…"], &["正在读取"]]);
    with(
        &failed(Problem::Refused(Reason::PermissionDenied, ODD.into())),
        [&["roles: reader"], &["无权查看"]],
    );
    with(
        &failed(Problem::Refused(Reason::JournalNotFound, ODD.into())),
        [&["roles: reader"], &["账簿不存在"]],
    );
    with(
        &failed(Problem::Refused(Reason::DayNotReady, ODD.into())),
        [&["preparing a day file"], &["日终文件"]],
    );
    with(&failed(Problem::Unanswered(ODD.into())), [&["No node has answered."], &["节点无响应"]]);
    for (age, english, chinese) in
        [(2, "Local read from c1.", "本地读取"), (4, "This data is 4 s old.", "4 秒前的数据")]
    {
        let read = Read {
            content: Content::Entries(journal(), vec![payment(1)]),
            purposes: Default::default(),
            at_us: NOW - age * SECOND,
            local: Some("c1".into()),
            is_unsalvaged: false,
        };
        let known = Known { read: Some(Arc::new(read)), problem: None };
        let page = shows(&healthy(), &History::default(), &view, &known, [&[english], &[chinese]]);
        assert_eq!(page.contains("screen stale"), age > 3);
    }
    let mut recovering = healthy();
    node(&mut recovering, 0).unsalvaged.push(v1::UnsalvagedHistory::default());
    let incomplete: [&[&str]; 2] = [&["This answer may be incomplete."], &["此结果可能不完整"]];
    let not_found = failed(Problem::Refused(Reason::EntryNotFound, String::new()));
    shows(&recovering, &History::default(), &view, &not_found, incomplete);
    let content = Content::Entries(journal(), Vec::new());
    let earlier =
        Read { content, purposes: Default::default(), at_us: NOW, local: None, is_unsalvaged: true };
    with(&Known { read: Some(Arc::new(earlier)), problem: None }, incomplete);
    let denied = Cluster { is_denied: true, ..healthy() };
    let known = read(Content::Entries(journal(), vec![payment(1)]));
    assert!(
        !shows(&denied, &History::default(), &view, &known, [&["No access"], &["无权访问"]])
            .contains(LARGEST)
    );
}
