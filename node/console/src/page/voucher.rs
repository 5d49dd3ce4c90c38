//! One entry as a voucher: debits left, credits right, its facts, and the trail of the entries that it is linked with.

use maud::{Html, html};
use tercet_proto::limits::{NO_CEILING, NO_FLOOR};
use tercet_proto::refusal::FIELD;
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::fate::State;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use super::Context;
use super::journals::{summary, sums, table};
use super::parts::{badge, fact, notice, problem, text};
use crate::figures::{amount, exact_duration, exact_moment, hex, moment, ms_between, total};
use crate::load::holds::Deadline;
use crate::load::purposes::Purposes;
use crate::load::search::{Undoing, Voucher};
use crate::route::View;
use crate::words::{Lang, Tone, reasons, say};

/// Of a payload, so many bytes are shown.
const PAYLOAD_BYTES: usize = 4_096;

pub(super) fn voucher(
    &Context { lang, now_us, .. }: &Context<'_>,
    voucher: &Voucher,
    purposes: &Purposes,
) -> Html {
    let Voucher { journal, stored, .. } = voucher;
    let Some(entry) = &stored.entry else { return html! {} };
    html! {
        article #voucher.card.voucher data-region {
            div .title {
                div {
                    p .muted { (lang.t("Voucher", "记账凭证")) " · " a href=(View::entries(&journal.name).href(lang)) { (journal.name) } }
                    h2 { (lang.kind(entry)) " #" (stored.seq) }
                }
                p { (standing(lang, voucher, now_us)) }
            }
            @if let Some(refusal) = &stored.refused {
                (notice(Tone::Bad, html! {
                    strong { (reasons::describe(lang, &refusal.reason)) " (" (text(&refusal.reason)) ")" } " "
                    (cause(lang, journal, entry, refusal)) " "
                    (lang.t("It has no effect on any balance.", "本分录不影响任何余额。"))
                }))
            }
            @if let Some(when) = &voucher.deadline { (deadline(lang, stored, when, now_us)) }
            @if entry.body.is_some() && entry.kind() != v1::entry::Kind::Hold { p .subject { (summary(lang, entry)) } }
            @if !entry.postings.is_empty() {
                div .sides { (side(lang, voucher, entry, Side::Debit)) (side(lang, voucher, entry, Side::Credit)) }
            }
            (facts(lang, voucher, entry))
            (folded(lang, stored, entry))
        }
        (trail(lang, voucher, purposes))
    }
}

/// What a refusal's metadata says: the account, the amount that was lacking or left, or the entry that came first.
fn cause(lang: Lang, journal: &v1::Journal, entry: &v1::Entry, refusal: &v1::Refusal) -> Html {
    let told = |name: &str| refusal.metadata.get(name);
    let posting = told(FIELD).and_then(|field| {
        let (at, _) = field.split_once("postings[")?.1.split_once(']')?;
        entry.postings.get(at.parse::<usize>().ok()?)
    });
    let money = |name: &str| {
        let currency = &posting?.currency;
        Some(format!("{} {currency}", total(lang, journal, told(name)?, currency)))
    };
    let by_seq = told("by_seq").and_then(|seq| seq.parse::<u64>().ok()).filter(|seq| *seq > 0);
    html! {
        @if let Some(posting) = posting { (lang.t("Account ", "账户 ")) (text(&posting.account)) (lang.t(": ", "：")) }
        @if let Some(short) = money("short_by") { (say!(lang, "short by {short}.", "差额 {short}。")) }
        @else if let Some(left) = money("left") { (say!(lang, "{left} is left.", "剩余 {left}。")) }
        @else if let Some(seq) = by_seq {
            (lang.t("See ", "参见 ")) a href=(View::entry(&journal.name, seq).href(lang)) { "#" (seq) } (lang.t(".", "。"))
        }
        @else { span lang="en" { (text(&refusal.message)) } }
    }
}

/// When an open hold ends by itself, and by which rule.
fn deadline(lang: Lang, stored: &v1::StoredEntry, deadline: &Deadline, now_us: i64) -> Html {
    let (tone, when, why) = match *deadline {
        Deadline::Never => (
            Tone::Plain,
            say!(lang, "No deadline.", "无截止时间。"),
            say!(lang, "It stays open until it is posted or voided.", "入账或解圈之前一直有效。"),
        ),
        Deadline::Date(ref date) => (
            Tone::Good,
            say!(lang, "Expires with business date {date}.", "于营业日 {date} 结束时到期。"),
            say!(lang, "It can be posted until that date's cut-off.", "该营业日日切之前仍可入账。"),
        ),
        Deadline::Time { at_us, is_suspended: true, .. } => {
            let at = moment(at_us);
            (
                Tone::Warn,
                say!(lang, "Its time-out at {at} UTC is suspended.", "原定 {at} UTC 的超时已暂停。"),
                say!(
                    lang,
                    "It does not time out until the recovery is finished.",
                    "灾备恢复完成之前不会超时。"
                ),
            )
        }
        Deadline::Time { at_us, is_own, .. } => {
            let (at, after) =
                (moment(at_us), exact_duration(lang, ms_between(stored.recorded_at_us, at_us) / 1_000));
            let why = if is_own {
                say!(lang, "It has its own time-out of {after}.", "本笔圈存自带 {after}的超时。")
            } else {
                say!(
                    lang,
                    "The journal's time-out was {after} when it was placed.",
                    "圈存时账簿的超时为 {after}。"
                )
            };
            if deadline.has_passed(now_us) {
                (Tone::Warn, say!(lang, "Its time-out at {at} UTC has passed.", "已于 {at} UTC 超时。"), why)
            } else {
                (Tone::Good, say!(lang, "Times out at {at} UTC.", "于 {at} UTC 超时。"), why)
            }
        }
        Deadline::Unknown => (
            Tone::Warn,
            say!(lang, "Its deadline is not known.", "截止时间未知。"),
            say!(
                lang,
                "No leader has listed this hold. Read it again.",
                "主节点未列出此笔圈存，请重新读取。"
            ),
        ),
    };
    html! { p #deadline class={ "notice " (tone.class()) } { strong { (when) } " " (why) } }
}

/// Whether it is booked, and what has become of it. A hold books nothing: its POSTs do.
fn standing(lang: Lang, voucher: &Voucher, now_us: i64) -> Html {
    let stored = &voucher.stored;
    let is_overdue = voucher.deadline.as_ref().is_some_and(|deadline| deadline.has_passed(now_us));
    let fate = stored.fate.as_ref().map(|fate| match fate.state() {
        State::Open if is_overdue => lang.t("Overdue, not voided yet", "已超时，尚未解圈"),
        State::Open => lang.t("Open hold", "圈存中"),
        State::Posted => lang.t("Posted", "已入账"),
        State::Voided if fate.timed_out => lang.t("Timed out", "已超时解圈"),
        State::Voided => lang.t("Voided", "已解圈"),
        State::Expired => lang.t("Expired", "已过期"),
        State::Ended | State::Unspecified => lang.t("Ended", "已结束"),
    });
    let is_hold = stored.entry.as_ref().is_some_and(|entry| entry.kind() == v1::entry::Kind::Hold);
    html! {
        @if stored.refused.is_some() { (badge(Tone::Bad, lang.t("Refused", "已拒绝"))) }
        @else if !is_hold { (badge(Tone::Good, lang.t("Booked", "已记账"))) }
        @if let Some(fate) = fate { " " (badge(Tone::Plain, fate)) }
        @if stored.fate.as_ref().is_some_and(v1::Fate::partly_posted) { " " (badge(Tone::Warn, lang.t("Posted in part", "已部分入账"))) }
        @if let Some(undoing) = voucher.undoing() { " " (badge(Tone::Warn, undone(lang, undoing))) }
    }
}

const fn undone(lang: Lang, Undoing { is_whole, relation }: Undoing) -> &'static str {
    match (relation, is_whole) {
        (Some(Relation::Reverses), true) => lang.t("Reversed", "已全额冲正"),
        (Some(Relation::Reverses), false) => lang.t("Reversed in part", "已部分冲正"),
        (Some(Relation::Returns), true) => lang.t("Returned", "已全额退汇"),
        (Some(Relation::Returns), false) => lang.t("Returned in part", "已部分退汇"),
        (_, true) => lang.t("Undone", "已全额退回"),
        (_, false) => lang.t("Undone in part", "已部分退回"),
    }
}

fn side(lang: Lang, Voucher { journal, stored, .. }: &Voucher, entry: &v1::Entry, side: Side) -> Html {
    let name = if side == Side::Debit { lang.t("Debit", "借方") } else { lang.t("Credit", "贷方") };
    let money = |minor: i128, currency: &str| html! { td .num { (amount(lang, journal, minor, currency)) " " small { (text(currency)) } } };
    // Without sessions an entry has only its own date, which may be ahead of the journal's.
    let date = if stored.accounting_date.is_empty() {
        (&entry.business_date).min(&journal.business_date)
    } else {
        &stored.accounting_date
    };
    let postings: Vec<_> = entry.postings.iter().filter(|posting| posting.side() == side).collect();
    html! {
        table {
            caption { (name) }
            tbody { @for posting in &postings { tr {
                th scope="row" {
                    a href=(View::statement(&journal.name, &posting.account, date).href(lang)) { (text(&posting.account)) }
                }
                (money(posting.amount.into(), &posting.currency))
            } } }
            @if postings.len() > 1 {
                tfoot { @for (currency, sum) in sums(entry, side) { tr { th scope="row" { (lang.t("Total", "合计")) } (money(sum, currency)) } } }
            }
        }
    }
}

fn facts(lang: Lang, voucher: &Voucher, entry: &v1::Entry) -> Html {
    let (Voucher { journal, stored, .. }, references) = (voucher, voucher.references());
    let author =
        if stored.author.is_empty() { lang.t("No certificate", "未使用证书") } else { &stored.author };
    let postings =
        stored.undone.iter().flat_map(|undone| &undone.left).filter(|left| left.side() == Side::Debit);
    let left: Vec<_> = postings
        .map(|left| {
            format!("{} {}", amount(lang, journal, left.amount.into(), &left.currency), left.currency)
        })
        .collect();
    let limits = if let Some(Body::Account(rule)) = &entry.body { &rule.limits[..] } else { &[] };
    let role = if let Some(Body::Account(rule)) = &entry.body { lang.account_role(rule.role()) } else { "" };
    let bounds = |of: fn(&v1::Limit) -> Option<i64>| {
        let shown = |limit: &v1::Limit| {
            let bound = match of(limit)? {
                NO_FLOOR | NO_CEILING => lang.t("none in", "不限").to_owned(),
                bound => amount(lang, journal, bound.into(), &limit.currency),
            };
            Some(format!("{bound} {}", limit.currency))
        };
        limits.iter().filter_map(shown).collect::<Vec<_>>().join("; ")
    };
    let rows = [
        (lang.t("Author", "提交者"), author.to_owned()),
        (lang.t("Recorded", "记账时间"), format!("{} UTC", exact_moment(stored.recorded_at_us))),
        (lang.t("Key", "幂等键"), entry.key.clone()),
        (lang.t("Business date", "营业日"), entry.business_date.clone()),
        (lang.t("Accounting date", "会计日"), stored.accounting_date.clone()),
        (
            lang.t("Linked key", "原分录幂等键"),
            entry.link.as_ref().map(|link| link.key.clone()).unwrap_or_default(),
        ),
        (lang.t("Expires", "到期日"), entry.expires_on.clone()),
        (
            lang.t("Time-out in seconds", "超时秒数"),
            match &entry.body {
                Some(v1::entry::Body::Hold(terms)) => terms.timeout_seconds.to_string(),
                _ => String::new(),
            },
        ),
        (lang.t("Not undone", "未退回金额"), left.join("; ")),
        (lang.t("Role", "账户类型"), role.to_owned()),
        (lang.t("Floor", "余额下限"), bounds(|limit| limit.floor)),
        (lang.t("Ceiling", "余额上限"), bounds(|limit| limit.ceiling)),
        ("UETR", references.uetr),
        (lang.t("End-to-end id", "端到端标识"), references.end_to_end_id),
        (lang.t("Transaction id", "交易标识"), references.transaction_id),
        (lang.t("Instruction id", "指令标识"), references.instruction_id),
        (lang.t("Message id", "报文标识"), references.message_id),
        (lang.t("Sender's ClrSysRef", "发送方填写的 ClrSysRef"), references.clearing_system_reference),
    ];
    html! {
        dl .grid {
            @for (name, value) in rows.iter().filter(|(_, value)| !value.is_empty()) { (fact(name, text(value))) }
            @if !stored.accounting_date.is_empty() {
                (fact(lang.t("Session", "场次"), html! { a href=(View::positions(&journal.name, stored.session).href(lang)) { (stored.session) } }))
            }
        }
    }
}

fn folded(lang: Lang, stored: &v1::StoredEntry, entry: &v1::Entry) -> Html {
    let (size, beginning) = (entry.payload.len(), &entry.payload[..entry.payload.len().min(PAYLOAD_BYTES)]);
    let payload = if std::str::from_utf8(&entry.payload).is_ok() {
        String::from_utf8_lossy(beginning).into_owned()
    } else {
        hex(beginning)
    };
    html! {
        details {
            summary { (lang.t("Hashes and payload", "哈希与附加数据")) }
            dl .hashes {
                (fact(lang.t("Content hash", "内容哈希"), html! { code { (hex(&stored.content_hash)) } }))
                (fact(lang.t("Entry hash", "分录哈希"), html! { code { (hex(&stored.entry_hash)) } }))
                (fact(lang.t("Chain hash", "链哈希"), html! { code { (hex(&stored.chain_hash)) } }))
                @if size > 0 {
                    (fact(&say!(lang, "Payload, {size} bytes", "附加数据（{size} 字节）"), html! { code { (text(&payload)) @if size > PAYLOAD_BYTES { "…" } } }))
                }
            }
        }
    }
}

fn trail(
    lang: Lang,
    Voucher { journal, stored, trail, searched, .. }: &Voucher,
    purposes: &Purposes,
) -> Html {
    html! {
        section #trail.card data-region {
            h2 { (lang.t("Trail", "关联分录")) }
            @if trail.len() > 1 { (table(lang, journal, trail, stored.seq, purposes)) }
            @match searched {
                None => { p .muted { (lang.t("Looking for linked entries…", "正在查找关联分录…")) } }
                Some(Ok(searched)) => {
                    @let v1::Period { from_date: from, to_date: to, .. } = &searched.period;
                    p .muted {
                        @if trail.len() == 1 { (lang.t("No other entry links to this one. ", "没有其他分录与之关联。")) }
                        (say!(lang, "Links were looked for from {from} to {to}.", "已查找 {from} 至 {to} 的关联分录。"))
                        @if !searched.is_whole { (lang.t(" There are more than these.", "还有更多关联分录未列出。")) }
                    }
                }
                Some(Err(why)) => { (problem(lang, why)) }
            }
        }
    }
}
