//! Renders a view: the rail, the top bar and the screen.
//!
//! Invariants: a page is a pure function of what is known; maud escapes every text, and [`parts::text`] also spells hidden characters out;
//! no page has an inline style or script, so whatever has a size is SVG; an element with `data-region` stands still while it holds the
//! focus or a selection.

mod alarms;
mod books;
mod drills;
mod events;
mod journals;
mod map;
mod nodes;
mod overview;
mod parts;
mod positions;
mod search;
mod sparklines;
#[cfg(test)]
mod tests;
mod voucher;

use maud::{DOCTYPE, Html, html};
use tercet_proto::reason::Reason;
use tercet_proto::views;

use crate::cache::{Known, Read};
use crate::figures::{SECOND, clock, duration, moment, ms_between};
use crate::health::{Health, is_led};
use crate::history::History;
use crate::load::Content;
use crate::reader::Problem;
use crate::route::{Screen, View};
use crate::watch::Cluster;
use crate::words::{Lang, Tone, say};
use parts::{badge, icon, notice, text};

/// Older data is dimmed.
const STALE_US: i64 = 3 * SECOND;

/// What every part of a page knows.
pub(crate) struct Context<'a> {
    pub(crate) lang: Lang,
    pub(crate) view: &'a View,
    pub(crate) cluster: &'a Cluster,
    /// None: without TLS.
    pub(crate) viewer: Option<&'a str>,
    pub(crate) now_us: i64,
}

/// Each screen with its names and the outline of its icon.
const SCREENS: [(Screen, &str, &str, &str); 5] = [
    (Screen::Overview, "Overview", "总览", "M4 4h7v7H4zM13 4h7v7h-7zM4 13h7v7H4zM13 13h7v7h-7z"),
    (Screen::Events, "Events", "事件", "M3 12h4l3-7 4 14 3-7h4"),
    (Screen::Drills, "Drills", "演练", "M12 3l8 3v6c0 4-3 8-8 9-5-1-8-5-8-9V6zM9 12l2 2 4-4"),
    (
        Screen::Journals,
        "Journals",
        "账簿",
        "M6 3h13v18H6a2 2 0 0 1-2-2V5a2 2 0 0 1 2-2zM8 3v18M12 8h4M12 12h4",
    ),
    (Screen::Positions, "Positions", "头寸", "M12 3v18M12 7H4M12 12h6M12 17h9"),
];

pub(crate) fn render(context: &Context<'_>, history: &History, known: &Known) -> Html {
    let Context { lang, view, cluster, .. } = *context;
    let health = Health::of(cluster);
    let shown = SCREENS.iter().find(|(screen, ..)| *screen == view.screen());
    let name = shown.map_or("", |(_, english, chinese, _)| lang.t(english, chinese));
    html! {
        (DOCTYPE)
        html lang=(lang.t("en", "zh-Hans")) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width,initial-scale=1";
                title { (name) " · " (cluster.name) " · Tercet" }
                link rel="icon" href="icon.svg";
                link rel="stylesheet" href="console.css";
                script src="console.js" defer {}
            }
            body data-age=(lang.t("{} s old", "{} 秒前的数据")) {
                (rail(context))
                (top_bar(context, &health))
                p #offline.notice.bad role="alert" hidden {
                    (lang.t("The console does not answer. This page is out of date.", "控制台无响应，本页数据已过时。"))
                }
                main {
                    @match view {
                        _ if cluster.is_denied => { h1 { (name) } (parts::needs(lang, "monitor, operator, auditor, reader")) }
                        View::Overview { group, lost } => { (overview::screen(context, history, &health, *group, lost)) }
                        View::Node { name } => { (nodes::screen(context, history, &health, name)) }
                        View::Events { minutes, before_us } => { (events::screen(context, history, *minutes, *before_us)) }
                        _ => { (read_screen(context, name, known)) }
                    }
                }
                footer {
                    (lang.t("Read-only. Times are UTC.", "只读视图，时间均为 UTC。")) " " time { (moment(context.now_us)) }
                }
            }
        }
    }
}

fn rail(&Context { lang, view, .. }: &Context<'_>) -> Html {
    html! {
        nav .rail aria-label=(lang.t("Screens", "页面导航")) {
            p .brand { img src="icon.svg" alt="" width="32" height="32"; span { "Tercet" small { (lang.t("Clearing ledger", "两地三中心清算账本")) } } }
            @for (screen, english, chinese, outline) in SCREENS {
                a href=(View::of(screen).href(lang)) aria-current=[(screen == view.screen()).then_some("page")] {
                    (icon(outline)) (lang.t(english, chinese))
                }
            }
        }
    }
}

fn top_bar(&Context { lang, view, cluster, viewer, .. }: &Context<'_>, health: &Health<'_>) -> Html {
    let (tone, word) = if cluster.is_denied {
        (Tone::Warn, lang.t("No access", "无权访问"))
    } else {
        health.badge(lang)
    };
    let (epoch, journal) = (views::newest_epoch(&cluster.views), view.journal());
    let asked = if let View::Search { text, .. } = view { text.as_str() } else { "" };
    let hint = match journal {
        "" => say!(lang, "Find a key, #seq or UETR", "查找幂等键、#序号或 UETR"),
        _ => say!(lang, "Key, #seq or UETR in {journal}", "在 {journal} 中查找幂等键、#序号或 UETR"),
    };
    html! {
        header .top {
            p .cluster data-region {
                strong { (text(&cluster.name)) }
                span .muted { @if epoch > 0 { (say!(lang, "Epoch {epoch}", "纪元 {epoch}")) } }
                (badge(tone, word))
            }
            form role="search" action="search" {
                input type="search" name="q" value=(asked) placeholder=(hint) aria-label=(lang.t("Search", "搜索")) required maxlength="140";
                @if !journal.is_empty() { input type="hidden" name="journal" value=(journal); }
                input type="hidden" name="lang" value=(lang.code());
                button aria-label=(lang.t("Find", "查找")) { (icon("M10.5 4a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13zM15.5 15.5L20 20")) }
            }
            p .viewer {
                (icon("M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM4 20c1-4 4-5 8-5s7 1 8 5"))
                (text(viewer.unwrap_or(lang.t("No certificate", "未使用证书"))))
            }
            nav .choice aria-label=(lang.t("Language", "语言")) {
                @for (other, name) in [(Lang::English, "EN"), (Lang::Chinese, "中文")] {
                    a href=(view.href(other)) lang=(other.code()) aria-current=[(other == lang).then_some("true")] { (name) }
                }
            }
        }
    }
}

/// A screen with what was read of the journals, and how old and how reliable that is.
fn read_screen(context: &Context<'_>, name: &str, known: &Known) -> Html {
    let Context { lang, view, now_us, .. } = *context;
    let Some(read) = &known.read else {
        return html! {
            h1 { (name) @if !view.journal().is_empty() { " · " (text(view.journal())) } }
            (incomplete(context, None))
            @match &known.problem {
                Some(problem) => { (failure(context, problem)) }
                None => { (notice(Tone::Plain, html! { (lang.t("Reading…", "正在读取…")) })) }
            }
            @if let View::Statement { .. } = view { (books::period_form(context, None)) }
            @if let View::Positions { .. } = view { (positions::journal_form(lang, "")) }
        };
    };
    let is_stale = now_us - read.at_us > STALE_US && (view.is_live() || known.problem.is_some());
    let (age, at) = (duration(lang, ms_between(read.at_us, now_us)), clock(read.at_us));
    html! {
        div .notices data-region {
            (incomplete(context, Some(read)))
            @if let Content::Positions(Some(shown)) = &read.content { (alarms::notices(context, Some(&shown.journal.name))) }
            @if let Some(node) = &read.local {
                (notice(Tone::Warn, html! {
                    strong { (say!(lang, "Local read from {node}.", "本地读取，来自节点 {node}。")) } " "
                    (lang.t("No leader with a quorum answers, so recent entries may be missing.", "没有获得多数派的主节点响应，可能缺少最新的分录。"))
                }))
            }
            @if let Some(problem) = &known.problem { (failure(context, problem)) }
            @if is_stale { (notice(Tone::Warn, html! { (say!(lang, "This data is {age} old.", "以下为 {age}前的数据。")) })) }
        }
        div .screen.stale[is_stale] { (content(context, read)) }
        @if !view.is_live() {
            p .muted {
                (say!(lang, "Read at {at}, {age} ago.", "读取于 {at}（{age}前）。")) " "
                a href=(view.href(lang)) { (lang.t("Read again", "重新读取")) }
            }
        }
    }
}

/// Says that an answer about journals may lack entries: a recovery is open, or was when it was read.
fn incomplete(&Context { lang, view, cluster, .. }: &Context<'_>, read: Option<&Read>) -> Html {
    let is_unsalvaged =
        read.is_some_and(|read| read.is_unsalvaged) || !tercet_health::unsalvaged(&cluster.views).is_empty();
    html! {
        @if is_unsalvaged && view.screen() != Screen::Drills {
            p #incomplete.notice.warn {
                strong { (lang.t("This answer may be incomplete.", "此结果可能不完整。")) } " "
                (lang.t(
                    "Acknowledged payments may be missing until the recovery is finished. For the next step, run ",
                    "灾备恢复完成之前，已确认的支付可能仍有缺失。查看下一步操作：",
                ))
                code { "tercet recovery status" }
            }
        }
    }
}

/// Why a screen was not read.
fn failure(&Context { lang, cluster, .. }: &Context<'_>, problem: &Problem) -> Html {
    html! {
        @if problem.is(Reason::Recovering) && !is_led(&cluster.views) {
            p #unreadable.notice.bad {
                strong { (lang.t("No journal can be read until there is a leader.", "选出主节点之前，无法读取任何账簿。")) } " "
                (lang.t(
                    "After a restart or during a takeover, a node cannot tell which of its entries were acknowledged. Start a majority of the nodes, or take over: ",
                    "节点重启之后或灾备接管期间，无法确定哪些分录已获确认。请启动多数节点，或执行灾备接管：",
                ))
                a href=(View::of(Screen::Overview).href(lang)) { (lang.t("see the overview", "查看总览")) }
            }
        }
        (parts::problem(lang, problem))
    }
}

fn content(context: &Context<'_>, read: &Read) -> Html {
    match &read.content {
        Content::Drills(all) => drills::screen(context.lang, all),
        Content::Journals(cards) => journals::cards(context, cards),
        Content::Entries(journal, entries) => journals::entries(context, journal, entries, &read.purposes),
        Content::Span(journal, span) => journals::span(context, journal, span, &read.purposes),
        Content::Accounts(journal, page) => books::accounts(context, journal, page),
        Content::Days(journal, days) => books::days(context, journal, days),
        Content::Statement(journal, statement) => books::statement(context, journal, statement),
        Content::Entry(entry) => html! {
            (journals::heading(context, &entry.journal))
            (voucher::voucher(context, entry, &read.purposes))
        },
        Content::Search(found) => search::screen(context, found, &read.purposes),
        Content::Positions(read) => positions::screen(context, read.as_deref()),
    }
}
