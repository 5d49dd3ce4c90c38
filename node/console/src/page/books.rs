//! A journal's accounts, an account's statement, and the frozen and sealed days.

use maud::{Html, html};
use tercet_proto::money::format_count;
use tercet_proto::v1;
use tercet_proto::v1::posting::Side;

use super::Context;
use super::journals::{heading, quoted_id};
use super::parts::{badge, columns, command, fact, figure, notice, pager, text};
use crate::figures::{amount, hex, moment, total};
use crate::load::journals::Statement;
use crate::route::View;
use crate::words::{Lang, Tone, say};

pub(super) fn accounts(context: &Context<'_>, journal: &v1::Journal, page: &v1::GetBalancesResponse) -> Html {
    let (lang, seq) = (context.lang, page.as_of_seq);
    let mut figures = vec![
        lang.t("Debits", "借方发生额"),
        lang.t("Credits", "贷方发生额"),
        lang.t("Held debits", "圈存金额"),
        lang.t("Available", "可用额度"),
        lang.t("Balance", "余额"),
    ];
    let at = |page: &str| View::Accounts { journal: journal.name.clone(), page: page.into() };
    figures.extend((journal.session_caps_from > 0).then(|| lang.t("Available to hold", "可圈存额度")));
    html! {
        (heading(context, journal))
        section #accounts.card data-region {
            h2 { (say!(lang, "Balances after entry #{seq}", "截至分录 #{seq} 的余额")) }
            @if page.balances.is_empty() { p .muted { (lang.t("No account has a posting.", "暂无账户发生额。")) } } @else {
                table .rows {
                    (columns(&[lang.t("Account", "账户"), lang.t("Currency", "币种")], &figures))
                    tbody { @for row in &page.balances { tr {
                        th scope="row" { a href=(View::statement(&journal.name, &row.account, "").href(lang)) { (text(&row.account)) } }
                        td { (row.currency) }
                        @for (column, minor) in figures.iter().zip([&row.debits, &row.credits, &row.held_debits, &row.available, &row.balance, &row.available_to_hold]) {
                            (figure(column, &total(lang, journal, if minor.is_empty() { "–" } else { minor }, &row.currency)))
                        }
                    } } }
                }
            }
            (pager(lang, [
                (lang.t("First page", "首页"), Some(at("")).filter(|first| first != context.view)),
                (lang.t("More accounts", "更多账户"), (!page.next_page_token.is_empty()).then(|| at(&page.next_page_token))),
            ]))
        }
    }
}

/// Chooses the dates of a statement.
pub(super) fn period_form(&Context { lang, view, .. }: &Context<'_>, period: Option<&v1::Period>) -> Html {
    let View::Statement { journal, account, from, to, .. } = view else { return html! {} };
    let (from, to) = period.map_or((from, to), |period| (&period.from_date, &period.to_date));
    html! {
        form .fields action="statement" {
            @for (name, value) in [("journal", journal.as_str()), ("account", account.as_str()), ("lang", lang.code())] {
                input type="hidden" name=(name) value=(value);
            }
            label { (lang.t("From", "起始日")) input type="date" name="from" value=(from); }
            label { (lang.t("To", "截止日")) input type="date" name="to" value=(to); }
            button .button { (lang.t("Show", "查询")) }
        }
    }
}

pub(super) fn statement(context: &Context<'_>, journal: &v1::Journal, statement: &Statement) -> Html {
    let View::Statement { account, from: asked_from, to: asked_to, page, .. } = context.view else {
        return html! {};
    };
    let (lang, Statement { period, totals, lines, next_page }) = (context.lang, statement);
    let v1::Period { from_date: from, to_date: to, .. } = period;
    let names = [
        lang.t("Opening", "期初余额"),
        lang.t("Debits", "借方发生额"),
        lang.t("Credits", "贷方发生额"),
        lang.t("Closing", "期末余额"),
    ];
    let page_names = [
        lang.t("Brought forward", "承前页"),
        lang.t("Debits on this page", "本页借方合计"),
        lang.t("Credits on this page", "本页贷方合计"),
        lang.t("Carried forward", "过次页"),
    ];
    // A token fits only the dates as they were asked for.
    let at = |page: &str| View::Statement {
        journal: journal.name.clone(),
        account: account.clone(),
        from: asked_from.clone(),
        to: asked_to.clone(),
        page: page.into(),
    };
    let pages = || {
        pager(
            lang,
            [
                (lang.t("First page", "首页"), (!page.is_empty()).then(|| at(""))),
                (lang.t("Next page", "下一页"), (!next_page.is_empty()).then(|| at(next_page))),
            ],
        )
    };
    let page_totals = statement.page_totals().filter(|_| !(page.is_empty() && next_page.is_empty()));
    html! {
        (heading(context, journal))
        section #statement.card data-region {
            div .title {
                div {
                    h2 { (lang.t("Statement of ", "对账单：")) (text(account)) }
                    p .muted {
                        (say!(lang, "{from} to {to}", "{from} 至 {to}")) " "
                        @if period.frozen { (badge(Tone::Good, lang.t("Final", "已关账"))) }
                        @else { (badge(Tone::Plain, lang.t("Provisional", "未关账"))) }
                    }
                }
                (period_form(context, Some(period)))
            }
            @for row in totals.iter().flatten() {
                dl .totals {
                    @for (name, minor) in names.iter().zip([&row.opening, &row.debits, &row.credits, &row.closing]) {
                        (fact(name, html! { (total(lang, journal, minor, &row.currency)) " " small { (row.currency) } }))
                    }
                }
            }
            @if totals.is_none() {
                (notice(Tone::Plain, html! { (lang.t(
                    "The period is long, so its totals are on its last pages. For the whole statement:",
                    "该期间的记录较多，期间合计见最后几页。完整对账单请执行：",
                )) }))
                (command(&format!("tercet statement --journal {} --from {from} --to {to} -- '{}'", journal.name, account.replace('\'', r"'\''"))))
            }
            @for (currency, sums) in page_totals.unwrap_or_default() {
                dl .totals.page {
                    @for (name, minor) in page_names.iter().zip(sums) {
                        (fact(name, html! { (amount(lang, journal, minor, currency)) " " small { (currency) } }))
                    }
                }
            }
            @if lines.iter().any(|line| line.hold_unread) {
                (notice(Tone::Warn, html! { (lang.t(
                    "Some references may be missing, because their holds are offloaded and cannot be read. The amounts are complete.",
                    "部分圈存已转存且暂时无法读取，可能缺少其参考号。金额是完整的。",
                )) }))
            }
            (pages())
            @if lines.is_empty() { p .muted { (lang.t("Nothing was booked on this account in these dates.", "该账户在此期间没有发生额。")) } }
            @else { (statement_lines(lang, journal, lines)) }
            (pages())
        }
    }
}

/// As in `tercet statement`.
fn reference(line: &v1::StatementLine) -> &str {
    let of_settlement = line.settlement.as_ref().map(|settlement| settlement.reference.as_str());
    of_settlement
        .filter(|name| !name.is_empty())
        .or_else(|| quoted_id(line.references.as_ref()?))
        .unwrap_or(&line.key)
}

fn statement_lines(lang: Lang, journal: &v1::Journal, lines: &[v1::StatementLine]) -> Html {
    let names = [
        lang.t("Seq", "序号"),
        lang.t("Date", "会计日"),
        lang.t("Kind", "类型"),
        lang.t("Reference", "参考号"),
        lang.t("Counterparty", "对方账户"),
        lang.t("Currency", "币种"),
    ];
    let figures = [lang.t("Debit", "借方"), lang.t("Credit", "贷方"), lang.t("Balance", "余额")];
    html! {
        table .rows {
            (columns(&names, &figures))
            tbody { @for line in lines { tr {
                td .tight { a href=(View::entry(&journal.name, line.seq).href(lang)) { "#" (line.seq) } }
                td .tight.muted { (line.date) }
                td .tight { (lang.kind(&v1::Entry { kind: line.kind, link: line.link.clone().map(Box::new), ..Default::default() })) }
                td .key.muted { (text(reference(line))) }
                td { (text(&line.counterparty)) }
                td { (line.currency) }
                @for (column, side) in figures.iter().zip([Side::Debit, Side::Credit]) {
                    (figure(column, &if line.side() == side { amount(lang, journal, line.amount.into(), &line.currency) } else { String::new() }))
                }
                (figure(figures[2], &total(lang, journal, &line.balance, &line.currency)))
            } } }
        }
    }
}

pub(super) fn days(context: &Context<'_>, journal: &v1::Journal, days: &[v1::Day]) -> Html {
    let lang = context.lang;
    let until = |date: &str| View::Days { journal: journal.name.clone(), date: date.into() };
    let older =
        days.last().filter(|last| !last.previous_date.is_empty()).map(|last| until(&last.previous_date));
    html! {
        (heading(context, journal))
        @if days.is_empty() {
            section .card { p { (lang.t(
                "No business date is frozen here. A date freezes after its cut-off, when its late session is closed.",
                "暂无已关账的营业日。日切之后，待补账场次关闭，该营业日即关账。",
            )) } }
        }
        @for day in days { (day_card(lang, &journal.name, day)) }
        (pager(lang, [(lang.t("Newest", "最新"), Some(until("")).filter(|newest| newest != context.view)), (lang.t("Older", "更早"), older)]))
    }
}

fn day_card(lang: Lang, journal: &str, day: &v1::Day) -> Html {
    let entry = |seq: u64| html! { a href=(View::entry(journal, seq).href(lang)) { "#" (seq) } };
    let is_sealed = day.seal_seq > 0;
    html! {
        article .card.day data-region {
            div .title {
                h2 { (day.date) }
                @if is_sealed { (badge(Tone::Good, lang.t("Sealed", "已封账"))) }
                @else { (badge(Tone::Plain, lang.t("Frozen, not sealed", "已关账，未封账"))) }
            }
            dl .grid {
                (fact(lang.t("Booked", "已记账笔数"), html! { (format_count(day.booked)) }))
                (fact(lang.t("Refused", "已拒绝笔数"), html! { (format_count(day.refused)) }))
                (fact(lang.t("Cut-off", "日切"), entry(day.cutoff_seq)))
                @if !day.sessions.is_empty() {
                    (fact(lang.t("Sessions", "场次"), html! { @for &number in &day.sessions {
                        a .apart href=(View::positions(journal, number).href(lang)) { (number) } " "
                    } }))
                }
                @if is_sealed { (fact(lang.t("Seal", "封账"), html! { (entry(day.seal_seq)) " · " (moment(day.sealed_at_us)) })) }
            }
            dl .hashes {
                (fact(lang.t("Day hash", "当日哈希"), html! { code { (hex(&day.day_hash)) } }))
                (fact(lang.t("Previous day hash", "上日哈希"), html! { code { (hex(&day.previous_day_hash)) } }))
            }
            p .muted { (if is_sealed { lang.t("For an auditor to verify offline:", "生成供审计方离线核验的文件包：") } else { lang.t("To seal it:", "封账：") }) }
            @if is_sealed { (command(&format!("tercet pack make {} --journal {journal} --out pack", day.date))) }
            @else { (command(&format!("tercet day seal {} --journal {journal}", day.date))) }
        }
    }
}
