//! What a search has found, and where it has looked.

use maud::{Html, html};
use tercet_proto::limits::DEFAULT_FIND_DATES;
use tercet_proto::money::format_count;

use super::Context;
use super::journals::table;
use super::parts::{notice, problem, text};
use super::voucher::voucher;
use crate::load::purposes::Purposes;
use crate::load::search::{Found, Search, seq_in};
use crate::reader::head;
use crate::route::View;
use crate::words::{Lang, Tone, say};

/// Of journals that are named in a list.
const NAMED: usize = 8;

pub(super) fn screen(context: &Context<'_>, search: &Search, purposes: &Purposes) -> Html {
    let Context { lang, view, .. } = *context;
    let View::Search { text: asked, journal: scope, from } = view else { return html! {} };
    let asked = asked.trim();
    let all = |is_meant: &dyn Fn(&Found) -> bool| {
        search.journals.iter().filter(|found| is_meant(found)).collect::<Vec<_>>()
    };
    let (with_hits, failed) =
        (all(&|found| !found.entries.is_empty()), all(&|found| found.problem.is_some()));
    let (with_account, named) = (
        all(&|found| found.is_account),
        all(&|found| scope.is_empty() && !asked.is_empty() && found.journal.name.contains(asked)),
    );
    let hits: usize = with_hits.iter().map(|found| found.entries.len()).sum();
    let is_fruitless = hits == 0 && with_account.is_empty() && named.is_empty();
    // A bare number is a key, but may have been meant as a seq.
    let as_seq = seq_in(&format!("#{asked}"));
    let as_seq = as_seq.filter(|seq| search.journals.iter().any(|found| head(&found.journal) >= *seq));
    html! {
        div .title { h1 { (lang.t("Search", "搜索")) @if !asked.is_empty() { (lang.t(": ", "：")) (text(asked)) } } }
        div .notices data-region {
            @for found in failed.iter().take(NAMED) { @if let Some(why) = &found.problem {
                @let name = &found.journal.name;
                p { strong { (say!(lang, "Journal {name} was not searched completely:", "账簿 {name} 未能完整搜索：")) } }
                (problem(lang, why))
            } }
            @if is_fruitless {
                (notice(Tone::Plain, html! {
                    @if !asked.is_empty() { strong { (lang.t("Nothing was found.", "未找到结果。")) } " " }
                    (lang.t(
                        "Type a whole key, UETR, end-to-end id, transaction id or account name, or a seq with its sign, such as #17.",
                        "请输入完整的幂等键、UETR、端到端标识、交易标识或账户名称；按序号查找时请加上 #，例如 #17。",
                    ))
                }))
            }
            @if let Some(seq) = as_seq {
                p { a href=(View::Search { text: format!("#{seq}"), journal: scope.clone(), from: from.clone() }.href(lang)) {
                    (say!(lang, "Show the entry with seq #{seq}", "查看序号为 #{seq} 的分录"))
                } }
            }
            @if search.is_cut {
                (notice(Tone::Warn, html! { (lang.t(
                    "Incomplete: there may be more than this. Open a journal, and search there.",
                    "结果不完整，可能还有更多。请打开具体账簿后再搜索。",
                )) }))
            }
        }
        @if !(with_account.is_empty() && named.is_empty()) {
            section .card data-region { ul .lines {
                @for found in &with_account { li {
                    a href=(View::statement(&found.journal.name, asked, "").href(lang)) { (lang.t("Statement of ", "对账单：")) (text(asked)) }
                    " · " (found.journal.name)
                } }
                @for found in named.iter().take(3 * NAMED) { li {
                    a href=(View::entries(&found.journal.name).href(lang)) { (lang.t("Journal ", "账簿 ")) (found.journal.name) }
                } }
            } }
        }
        @if let Some(meant) = &search.voucher { (voucher(context, meant, purposes)) }
        @for found in &with_hits {
            @let is_in_trail = |seq| search.voucher.iter().flat_map(|meant| &meant.trail).any(|one| one.seq == seq);
            @if !found.entries.iter().all(|one| is_in_trail(one.seq)) {
                section .card data-region {
                    h2 { (lang.t("Found in ", "匹配的分录：")) (found.journal.name) }
                    (table(lang, &found.journal, &found.entries, 0, purposes))
                }
            }
        }
        section #searched.card data-region {
            h2 { (lang.t("What was searched", "搜索范围")) }
            (searched(lang, search, asked, from, failed.len()))
            @if !scope.is_empty() {
                p { a href=(View::Search { text: asked.into(), journal: String::new(), from: from.clone() }.href(lang)) {
                    (lang.t("Search all journals", "在全部账簿中搜索"))
                } }
            }
            form .fields action="search" {
                @for (name, value) in [("q", asked), ("journal", scope.as_str()), ("lang", lang.code())] { input type="hidden" name=(name) value=(value); }
                label { (lang.t("References from", "参考号起始日期")) input type="date" name="from" value=(from); }
                button .button { (lang.t("Search again", "重新搜索")) }
            }
        }
    }
}

fn searched(lang: Lang, search: &Search, asked: &str, from: &str, failed: usize) -> Html {
    let mut names: Vec<String> =
        search.journals.iter().take(NAMED).map(|found| found.journal.name.clone()).collect();
    names.extend((search.journals.len() > NAMED).then(|| "…".to_owned()));
    let (count, names) = (format_count(search.journals.len() as u64), lang.list(&names));
    let periods = || search.journals.iter().filter_map(|found| Some(&found.searched.as_ref()?.period));
    let dates = periods().map(|one| &one.from_date).min().zip(periods().map(|one| &one.to_date).max());
    html! {
        ul .lines {
            li { (say!(lang, "Journals ({count}): {names}", "账簿（{count} 个）：{names}")) }
            @if failed > 0 { li { (say!(lang, "Not searched completely: {failed}", "其中 {failed} 个未能完整搜索")) } }
            @if seq_in(asked).is_some() { li { (lang.t("Sequence numbers, in all dates", "序号：全部日期")) } }
            @else { li { (lang.t("Keys, in all dates", "幂等键：全部日期")) } }
            @if let Some((first, last)) = dates {
                li {
                    (say!(lang, "UETRs, end-to-end ids, transaction ids and links, from {first} to {last}", "UETR、端到端标识、交易标识及关联键：{first} 至 {last}"))
                    @if from.is_empty() { (say!(lang, " (each journal's last {DEFAULT_FIND_DATES} business dates)", "（各账簿最近 {DEFAULT_FIND_DATES} 个营业日）")) }
                }
            }
            @if search.with_accounts { li { (lang.t("Names of accounts", "账户名称")) } }
        }
    }
}
