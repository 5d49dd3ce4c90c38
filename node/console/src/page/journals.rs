//! The journals as cards, and a journal's entries as a list.

use maud::{Html, html};
use tercet_proto::money::format_count;
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::posting::Side;

use super::Context;
use super::parts::{badge, button_to, columns, command, fact, notice, pager, text};
use crate::figures::{amount, moment};
use crate::load::journals::{BadSpan, Card, Cards, ROWS, Span};
use crate::load::purposes::Purposes;
use crate::reader::{has_sessions, head, is_systems};
use crate::route::View;
use crate::words::{Lang, Tone, reasons, say};

pub(super) fn cards(&Context { lang, view, viewer, .. }: &Context<'_>, page: &Cards) -> Html {
    let at = |page: &str| View::Journals { page: page.into() };
    html! {
        div .title { h1 { (lang.t("Journals", "账簿")) } }
        div #journals.cards data-region { @for one in &page.cards { (card(lang, one)) } }
        @if page.cards.is_empty() {
            section .card data-region {
                p {
                    (lang.t("There is no journal here.", "暂无账簿。")) " "
                    @if viewer.is_some() { (lang.t("The role reader sees only the journals of its grant.", "reader 角色只能看到获授权的账簿。")) }
                }
                (command("tercet journal create --help"))
            }
        }
        (pager(lang, [
            (lang.t("First page", "首页"), Some(at("")).filter(|first| first != view)),
            (lang.t("More journals", "更多账簿"), (!page.next_page.is_empty()).then(|| at(&page.next_page))),
        ]))
    }
}

fn card(lang: Lang, Card { journal, session, rate }: &Card) -> Html {
    let currencies: Vec<&str> = journal.currencies.iter().map(|currency| currency.code.as_str()).collect();
    let is_systems = is_systems(journal);
    let none = || "–".to_owned();
    html! {
        article .card {
            div .title {
                h2 { a href=(View::entries(&journal.name).href(lang)) { (journal.name) } }
                span .muted { @if is_systems { (lang.t("System", "系统账簿")) } @else { (currencies.join(" ")) } }
            }
            dl .facts {
                (fact(lang.t("Business date", "营业日"), html! { @if is_systems { "–" } @else { (journal.business_date) } }))
                (fact(lang.t("Session", "当前场次"), html! { (session.as_ref().map_or_else(none, |open| open.number.to_string())) }))
                (fact(lang.t("Class", "持久化级别"), html! { (lang.class(journal.default_class())) }))
                @let rules = if journal.all_rules_from > 0 { lang.t("Every rule", "全部规则") } else { lang.t("Not converted yet", "尚未转换") };
                @if !is_systems { (fact(lang.t("Rules", "规则"), html! { (rules) })) }
                @let seconds = journal.hold_timeout_seconds;
                @if seconds > 0 { (fact(lang.t("Hold time-out", "圈存超时"), html! { (say!(lang, "{seconds} s", "{seconds} 秒")) })) }
                (fact(lang.t("Entries", "分录数"), html! { (format_count(head(journal))) }))
                (fact(lang.t("Entries a second", "每秒分录数"), html! { (rate.map_or_else(none, format_count)) }))
            }
        }
    }
}

/// A journal's name and its tabs.
pub(super) fn heading(&Context { lang, view, .. }: &Context<'_>, journal: &v1::Journal) -> Html {
    let (name, date, class) = (&journal.name, &journal.business_date, lang.class(journal.default_class()));
    let accounts = View::Accounts { journal: name.clone(), page: String::new() };
    let days = View::Days { journal: name.clone(), date: String::new() };
    let tabs = [
        (
            View::entries(name),
            lang.t("Entries", "分录"),
            matches!(view, View::Entries { .. } | View::Span { .. } | View::Entry { .. }),
        ),
        (
            accounts,
            lang.t("Accounts", "账户"),
            matches!(view, View::Accounts { .. } | View::Statement { .. }),
        ),
        (days, lang.t("Days", "日终"), matches!(view, View::Days { .. })),
    ];
    html! {
        div .title {
            div { h1 { (name) } p .muted { (say!(lang, "Business date {date} · class {class}", "营业日 {date} · {class}")) } }
            nav .choice aria-label=(lang.t("Parts of the journal", "账簿内容")) {
                @for (tab, word, is_shown) in tabs { a href=(tab.href(lang)) aria-current=[is_shown.then_some("true")] { (word) } }
                @if has_sessions(journal) { a href=(View::positions(name, 0).href(lang)) { (lang.t("Positions", "头寸")) } }
            }
        }
    }
}

/// Where the newer and the older page end, in a list from seq `first` to `last`. 0 is the newest page. None: there is no such page.
pub(super) fn neighbours(shown: &[v1::StoredEntry], first: u64, last: u64) -> [Option<u64>; 2] {
    let newer =
        shown.first().filter(|newest| newest.seq < last).map(|newest| newest.seq.saturating_add(ROWS.into()));
    let older = shown.last().filter(|oldest| oldest.seq > first).map(|oldest| oldest.seq - 1);
    [newer.map(|to| if to < last { to } else { 0 }), older]
}

pub(super) fn entries(
    context: &Context<'_>,
    journal: &v1::Journal,
    entries: &[v1::StoredEntry],
    purposes: &Purposes,
) -> Html {
    let lang = context.lang;
    let is_paused = matches!(context.view, View::Entries { to, .. } if *to > 0);
    let until = |to| View::Entries { journal: journal.name.clone(), to };
    let newest = entries.first().map_or(0, |one| one.seq);
    let by_time =
        View::Span { journal: journal.name.clone(), since: String::new(), until: String::new(), to: 0 };
    let newer = crate::figures::entries(lang, head(journal).saturating_sub(newest));
    let [newer_page, older_page] = neighbours(entries, 1, head(journal)).map(|to| to.map(until));
    let pages = |by_time| {
        pager(
            lang,
            [
                (lang.t("Newer", "较新"), newer_page.clone()),
                (lang.t("Older", "更早"), older_page.clone()),
                (lang.t("By time", "按时间查询"), by_time),
            ],
        )
    };
    html! {
        (heading(context, journal))
        section .card {
            div .title {
                h2 { @if is_paused { (say!(lang, "Paused: {newer} newer", "已暂停：其后还有 {newer}")) } @else { (lang.t("Newest entries", "最新分录")) } }
                @if newest > 0 {
                    (button_to(lang, &until(if is_paused { 0 } else { newest }), html! {
                        button .button { (if is_paused { lang.t("Resume", "继续") } else { lang.t("Pause", "暂停") }) }
                    }))
                }
            }
            (pages(Some(by_time)))
            div #entries data-region {
                @if entries.is_empty() { p .muted { (lang.t("This journal has no entry yet.", "该账簿暂无分录。")) } }
                @else { (table(lang, journal, entries, 0, purposes)) }
            }
            (pages(None))
        }
    }
}

/// The entries of a span of time, the newest first. The form stays if its times are wrong.
pub(super) fn span(
    context: &Context<'_>,
    journal: &v1::Journal,
    span: &Result<Span, BadSpan>,
    purposes: &Purposes,
) -> Html {
    let lang = context.lang;
    let View::Span { since, until, .. } = context.view else { return html! {} };
    let ends = span.as_ref().map_or([None; 2], |span| {
        neighbours(&span.entries, span.first_seq, span.first_seq.saturating_add(span.count).saturating_sub(1))
    });
    let at =
        |to| View::Span { journal: journal.name.clone(), since: since.clone(), until: until.clone(), to };
    let pages = || {
        pager(lang, [(lang.t("Newer", "较新"), ends[0].map(at)), (lang.t("Older", "更早"), ends[1].map(at))])
    };
    html! {
        (heading(context, journal))
        section .card {
            form .fields action="span" {
                input type="hidden" name="journal" value=(journal.name);
                input type="hidden" name="lang" value=(lang.code());
                label { (lang.t("From (UTC)", "起始时间（UTC）")) input type="datetime-local" step="1" name="since" value=(since); }
                label { (lang.t("Before (UTC)", "截止时间（UTC，不含）")) input type="datetime-local" step="1" name="until" value=(until); }
                button .button { (lang.t("Show", "查询")) }
            }
            (pages())
            div #entries data-region {
                @match span {
                    Err(BadSpan::Reversed) => { (notice(Tone::Warn, html! {
                        (lang.t("The end lies before the beginning. Correct one of the times.", "截止时间早于起始时间，请修改后重新查询。"))
                    })) }
                    Err(BadSpan::NoTime(written)) => { (notice(Tone::Warn, html! {
                        "“" (text(written)) "”"
                        (lang.t(" is not a time. Write it in UTC, as 2026-01-05T14:00:00.", "不是有效的时间。请按 2026-01-05T14:00:00 的格式填写 UTC 时间。"))
                    })) }
                    Ok(Span { count: 0, .. }) => { p .muted { (lang.t("Nothing was recorded in this time.", "该时段内没有分录。")) } }
                    Ok(Span { entries, count, .. }) => {
                        @let count = crate::figures::entries(lang, *count);
                        h2 { (say!(lang, "{count} in this time, the newest first", "该时段内共 {count}，最新的在前")) }
                        (table(lang, journal, entries, 0, purposes))
                    }
                }
            }
            (pages())
        }
    }
}

/// Entries as "payer → payee, amount". The one with seq `chosen` stands out.
pub(super) fn table(
    lang: Lang,
    journal: &v1::Journal,
    entries: &[v1::StoredEntry],
    chosen: u64,
    purposes: &Purposes,
) -> Html {
    let names = [
        lang.t("Seq", "序号"),
        lang.t("Time", "时间"),
        lang.t("Kind", "类型"),
        lang.t("Key or reference", "幂等键或参考号"),
        lang.t("Payer → payee", "付款方 → 收款方"),
    ];
    html! {
        table .rows.entries {
            (columns(&names, &[lang.t("Amount", "金额")]))
            tbody { @for stored in entries { @if let Some(entry) = &stored.entry {
                tr .chosen[stored.seq == chosen] .refused[stored.refused.is_some()] {
                    td .tight { a href=(View::entry(&journal.name, stored.seq).href(lang)) { "#" (stored.seq) } }
                    td .tight.muted { (moment(stored.recorded_at_us)) }
                    td .tight { (lang.kind(entry)) }
                    td .key.muted { (text(reference(entry))) }
                    td .parties {
                        (summary(lang, entry))
                        @if let Some(refusal) = &stored.refused {
                            @let why = reasons::describe(lang, &refusal.reason);
                            " " (badge(Tone::Bad, &say!(lang, "Refused: {why}", "已拒绝：{why}")))
                        }
                    }
                    td .num { @for (code, sum) in purposes.amount(&journal.name, entry).unwrap_or_default() {
                        @let currency = &*String::from_utf8_lossy(&code);
                        span .amount { (amount(lang, journal, sum, currency)) " " small { (text(currency)) } }
                    } }
                }
            } } }
        }
    }
}

/// What a bank would quote. The key of an imported entry is a hash, so one of its references stands in.
fn reference(entry: &v1::Entry) -> &str {
    entry
        .references
        .as_ref()
        .filter(|_| entry.key.starts_with("iso:"))
        .and_then(quoted_id)
        .unwrap_or(&entry.key)
}

/// The one of some references that a person is most likely to know.
pub(super) fn quoted_id(of: &v1::References) -> Option<&str> {
    let ids = [&of.transaction_id, &of.end_to_end_id, &of.uetr].map(String::as_str);
    ids.into_iter().find(|id| !id.is_empty() && *id != "NOTPROVIDED")
}

/// The sum of one side in each currency.
pub(super) fn sums(entry: &v1::Entry, side: Side) -> Vec<(&str, i128)> {
    let mut sums = std::collections::BTreeMap::<&str, i128>::new();
    for posting in entry.postings.iter().filter(|posting| posting.side() == side) {
        *sums.entry(posting.currency.as_str()).or_default() += i128::from(posting.amount);
    }
    sums.into_iter().collect()
}

/// Who pays whom, or what an entry without postings says.
pub(super) fn summary(lang: Lang, entry: &v1::Entry) -> Html {
    let side = |side: Side| {
        let mut accounts =
            entry.postings.iter().filter(|one| one.side() == side).map(|one| one.account.as_str());
        let first = accounts.next().unwrap_or_default();
        let others =
            accounts.filter(|other| *other != first).collect::<std::collections::BTreeSet<_>>().len();
        html! { (text(first)) @if others > 0 { " +" (others) } }
    };
    let said = match &entry.body {
        Some(Body::Account(rule)) => rule.account.clone(),
        Some(Body::Cutoff(cut)) => format!("{} → {}", cut.closing, cut.next),
        Some(Body::Session(close)) => {
            let number = close.number;
            say!(lang, "Session {number}", "第 {number} 场")
        }
        Some(Body::Settlement(settlement)) => {
            let (v1::Settlement { session, currency, reference, .. }, stage) =
                (&**settlement, lang.stage(settlement.stage()));
            say!(
                lang,
                "Session {session}, {currency} {stage} {reference}",
                "第 {session} 场 {currency} {stage} {reference}"
            )
        }
        Some(Body::DaySeal(seal)) => seal.date.clone(),
        Some(Body::Amendment(change)) => {
            let timeout = match change.hold_timeout_seconds() {
                0 => lang.t("holds do not time out", "圈存不超时").to_owned(),
                seconds => say!(lang, "holds time out after {seconds} s", "圈存 {seconds} 秒后超时"),
            };
            let rules = [
                (change.all_rules, lang.t("every rule", "全部规则")),
                (
                    change.keeps_unlimited,
                    lang.t("accounts without a floor keep none", "无下限的账户保持不变"),
                ),
                (change.default_class() == v1::DurabilityClass::Geo, lang.class(v1::DurabilityClass::Geo)),
                (change.production, lang.t("production journal", "生产账簿")),
                (change.session_caps, lang.t("session caps", "按场次限额")),
                (change.unique_references, lang.t("unique references", "参考号唯一")),
                (change.settle_by_account, lang.t("settlement by account", "按账户结算")),
                (change.own_hold_timeouts, lang.t("a time-out for each hold", "逐笔圈存超时")),
                (change.hold_timeout_seconds.is_some(), timeout.as_str()),
                (
                    change.release_inherited_holds,
                    lang.t("inherited holds may time out", "继承的圈存恢复超时"),
                ),
            ];
            let caps = rules.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_owned());
            lang.list(
                &change
                    .add_currencies
                    .iter()
                    .map(|one| format!("+{}", one.code))
                    .chain(caps)
                    .collect::<Vec<_>>(),
            )
        }
        None if entry.postings.is_empty() => {
            entry.link.as_ref().map(|link| link.key.clone()).unwrap_or_default()
        }
        None | Some(Body::Hold(_)) => return html! { (side(Side::Debit)) " → " (side(Side::Credit)) },
    };
    text(&said)
}
