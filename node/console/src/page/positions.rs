//! The positions of a session as bars around a zero line, and the debit caps as gauges.
//!
//! Invariant: the sum of a currency is computed from all its rows, also from those that are not drawn.

use maud::{Html, html};
use tercet_proto::money::format_count;
use tercet_proto::v1;
use tercet_proto::v1::settlement::Stage;

use super::Context;
use super::parts::{at, badge, bar, command, notice, text};
use crate::figures::{amount, entries, percent};
use crate::load::positions::{Cap, Positions};
use crate::route::View;
use crate::words::{Lang, Tone, say};

/// So many payers are drawn, and as many receivers, unless all are asked for.
const LARGEST: usize = 20;
const GAUGES: usize = 12;

pub(super) fn screen(&Context { lang, view, .. }: &Context<'_>, read: Option<&Positions>) -> Html {
    let View::Positions { all, session, page, .. } = view else { return html! {} };
    let Some(read) = read else {
        return html! {
            div .title { h1 { (lang.t("Positions", "头寸")) } (journal_form(lang, "")) }
            section .card data-region {
                p { (lang.t("No journal that you may read has sessions, so there are no positions.", "您可读取的账簿均未启用清算场次，因此没有头寸。")) }
                (command("tercet journal create --help"))
            }
        };
    };
    let (name, date) = (&read.journal.name, &read.session.business_date);
    let with = |all, page: &str| View::Positions {
        journal: name.clone(),
        session: *session,
        all,
        page: page.into(),
    };
    html! {
        div .title {
            div {
                h1 { (lang.t("Positions", "头寸")) }
                p .muted { a href=(View::entries(name).href(lang)) { (name) } (say!(lang, " · business date {date}", " · 营业日 {date}")) }
            }
            (journal_form(lang, name))
            datalist #choices { @for choice in &read.choices { option value=(choice) {} } }
        }
        (strip(lang, read))
        div .split {
            div .screen {
                @for currency in &read.journal.currencies {
                    (bars(lang, read, &currency.code, (!all).then(|| with(true, page).href(lang))))
                }
                @if read.rows.is_empty() { section .card { p { (lang.t("Nothing is booked in this session.", "本场次暂无发生额。")) } } }
            }
            (gauges(lang, read, !page.is_empty(), &with(*all, &read.next_page).href(lang)))
        }
    }
}

/// Chooses a journal by its name.
pub(super) fn journal_form(lang: Lang, shown: &str) -> Html {
    html! {
        form .fields action="positions" {
            label { (lang.t("Journal", "账簿")) input name="journal" list="choices" placeholder=(shown) required; }
            input type="hidden" name="lang" value=(lang.code());
            button .button { (lang.t("Show", "查询")) }
        }
    }
}

/// The sessions of the date, between the nearest ones of other dates.
fn strip(lang: Lang, Positions { journal, session, near, .. }: &Positions) -> Html {
    let date = &session.business_date;
    let before = near
        .iter()
        .rev()
        .filter(|other| other.business_date < *date)
        .max_by_key(|other| (&other.business_date, other.round));
    let after = near.iter().find(|other| other.business_date > *date);
    let href = |to: &v1::Session| View::positions(&journal.name, to.number).href(lang);
    html! {
        nav #sessions.strip data-region aria-label=(lang.t("Sessions", "场次")) {
            @if let Some(before) = before { a .other href=(href(before)) { "← " (before.business_date) } }
            @for one in near.iter().filter(|one| one.business_date == *date) {
                @let number = one.number;
                a href=(href(one)) aria-current=[(number == session.number).then_some("true")] {
                    strong { (say!(lang, "Session {number}", "第 {number} 场")) @if one.round == 0 { (lang.t(" (late)", "（补账）")) } }
                    span .muted { (entries(lang, one.entries)) }
                    span {
                        @if one.settlements.is_empty() {
                            (badge(Tone::Plain, if one.closed { lang.t("Closed", "已截止") } else { lang.t("Open", "进行中") }))
                        }
                        @for settled in &one.settlements {
                            @let tone = if settled.stage() == Stage::Final { Tone::Good } else { Tone::Plain };
                            (badge(tone, &format!("{} {}", settled.currency, lang.stage(settled.stage())))) " "
                        }
                    }
                }
            }
            @if let Some(after) = after { a .other href=(href(after)) { (after.business_date) " →" } }
        }
    }
}

/// One currency. `show_all` leads to the page that leaves nobody out; None: this is that page.
fn bars(lang: Lang, read: &Positions, currency: &str, show_all: Option<String>) -> Html {
    let rows = read.rows.iter().filter(|row| row.currency == currency);
    let mut rows: Vec<(Option<i128>, &str)> =
        rows.map(|row| (row.position.parse().ok(), row.participant.as_str())).collect();
    rows.sort_unstable();
    if rows.is_empty() {
        return html! {};
    }
    let sum_of = |rows: &[(Option<i128>, &str)]| {
        rows.iter().try_fold(0_i128, |sum, (one, _)| sum.checked_add((*one)?))
    };
    let money = |minor: Option<i128>| {
        minor.map_or_else(|| "?".to_owned(), |minor| amount(lang, &read.journal, minor, currency))
    };
    let largest = rows.iter().filter_map(|(minor, _)| minor.map(i128::saturating_abs)).max().unwrap_or(0);
    let row = |&(minor, participant): &(Option<i128>, &str)| {
        let (width, pays) = (percent(minor.map_or(0, i128::saturating_abs), largest) / 2.0, minor < Some(0));
        html! { tr {
            th scope="row" { @if participant.is_empty() { span .muted { (lang.t("Other accounts", "其他账户")) } } @else { (text(participant)) } }
            td .plot { svg class={ "bar " (if pays { "plain" } else { "good" }) } aria-hidden="true" {
                rect .fill x=(at(if pays { 50.0 - width } else { 50.0 })) y="4" width=(at(width)) height="16" rx="2" {}
                line .zero x1="50%" x2="50%" y1="-8" y2="32" {}
            } }
            td .num { (money(minor)) }
        } }
    };
    let show_all = show_all.filter(|_| rows.len() > 2 * LARGEST + 1);
    let hidden = if show_all.is_some() { LARGEST..rows.len() - LARGEST } else { 0..0 };
    let (sum, owed) = (sum_of(&rows), sum_of(&rows[rows.partition_point(|(minor, _)| *minor <= Some(0))..]));
    html! {
        section .card.positions data-region data-currency=(currency) {
            div .title { h2 { (lang.t("Net positions in ", "轧差净额 · ")) (currency) } (settlement(lang, read, currency)) }
            table .chart {
                thead { tr {
                    th scope="col" { (lang.t("Participant", "参与者")) }
                    th .plot scope="col" { span { (lang.t("← pays", "← 应付")) } span { (lang.t("receives →", "应收 →")) } }
                    th .num scope="col" { (lang.t("Position", "净头寸")) }
                } }
                tbody {
                    @for one in &rows[..hidden.start] { (row(one)) }
                    @if let Some(href) = &show_all {
                        @let count = format_count(hidden.len() as u64);
                        tr { th scope="row" colspan="2" { a href=(href) { (say!(lang, "{count} more", "其余 {count} 家")) } } td .num { (money(sum_of(&rows[hidden.clone()]))) } }
                    }
                    @for one in &rows[hidden.end..] { (row(one)) }
                }
                tfoot { tr {
                    th scope="row" { (lang.t("Sum", "合计")) }
                    td .plot {
                        @if !read.is_whole { (badge(Tone::Warn, lang.t("Not of one moment", "非同一时点数据"))) }
                        @else if sum == Some(0) { (badge(Tone::Good, lang.t("Sums to zero", "轧差平衡"))) }
                        @else { (badge(Tone::Bad, lang.t("Does not sum to zero", "轧差不平"))) }
                    }
                    td .num { (money(sum)) }
                } }
            }
            p .muted { (lang.t("Receivers get ", "应收合计 ")) (money(owed)) " " (currency) (lang.t(" in all.", "。")) }
            (next_step(lang, read, currency))
        }
    }
}

fn settlement(lang: Lang, Positions { journal, session, .. }: &Positions, currency: &str) -> Html {
    let Some(settled) = session.settlements.iter().find(|one| one.currency == currency) else {
        return html! {};
    };
    let seq = if settled.final_seq > 0 { settled.final_seq } else { settled.prepared_seq };
    html! {
        p {
            (badge(if settled.stage() == Stage::Final { Tone::Good } else { Tone::Plain }, lang.stage(settled.stage()))) " "
            (text(&settled.reference)) " " a .apart href=(View::entry(&journal.name, seq).href(lang)) { "#" (seq) }
        }
    }
}

fn next_step(lang: Lang, Positions { journal, session, .. }: &Positions, currency: &str) -> Html {
    let (number, name) = (session.number, &journal.name);
    let (what, line) = match session
        .settlements
        .iter()
        .find(|one| one.currency == currency)
        .map(v1::SessionSettlement::stage)
    {
        None if session.closed => (
            lang.t("To settle it:", "发起结算："),
            format!("tercet settle prepare {number} --journal {name} --out rtgs"),
        ),
        Some(Stage::Prepared) => (
            lang.t("When the money has moved:", "资金划拨完成后："),
            format!(
                "tercet settle final {number} --journal {name} --currency {currency} --reference REFERENCE"
            ),
        ),
        _ => return html! {},
    };
    html! { p .muted { (what) } (command(&line)) }
}

fn gauges(lang: Lang, read: &Positions, is_later_page: bool, next: &str) -> Html {
    let (accounts, caps) = (format_count(read.accounts), format_count(read.caps.len() as u64));
    html! {
        section #caps.card data-region {
            h2 { (lang.t("Debit caps used now", "净借记限额当前使用情况")) }
            @if read.caps.is_empty() { p .muted { (lang.t("No account here has a debit cap.", "这些账户均未设置净借记限额。")) } }
            @for cap in read.caps.iter().take(GAUGES) { (gauge(lang, &read.journal, cap)) }
            @if read.caps.len() > GAUGES { p .muted { (say!(lang, "The fullest {GAUGES} of {caps}.", "共 {caps} 项，显示使用率最高的 {GAUGES} 项。")) } }
            @if is_later_page || !read.next_page.is_empty() {
                (notice(Tone::Plain, html! {
                    (say!(lang, "This covers only {accounts} accounts, in the order of their names.", "仅统计了按名称排序的 {accounts} 个账户。")) " "
                    @if !read.next_page.is_empty() { a href=(next) { (lang.t("The next accounts", "后续账户")) } }
                }))
            }
        }
    }
}

fn gauge(lang: Lang, journal: &v1::Journal, cap: &Cap) -> Html {
    let per_mille = cap.per_mille();
    let (tone, word) = match per_mille {
        ..800 => (Tone::Good, ""),
        800..1_000 => (Tone::Warn, lang.t("Nearly used up", "即将用尽")),
        _ => (Tone::Bad, lang.t("Used up", "已用尽")),
    };
    let ([used, whole], currency) =
        ([cap.used(), cap.cap].map(|minor| amount(lang, journal, minor, &cap.currency)), &cap.currency);
    html! {
        div .gauge {
            p .ends {
                a href=(View::statement(&journal.name, &cap.account, "").href(lang)) { (text(&cap.account)) }
                span { @if !word.is_empty() { (badge(tone, word)) " " } strong { (per_mille / 10) " %" } }
            }
            (bar(tone, percent(per_mille, 1_000)))
            small { (say!(lang, "{used} of {whole} {currency}", "已用 {used}，限额 {whole} {currency}")) }
        }
    }
}
