//! Unsalvaged histories and the alarms of clearing, as the nodes raise them.
//!
//! Invariant: an alarm of a kind that has no words here is shown all the same.

use maud::{Html, html};
use tercet_proto::views;

use super::Context;
use super::parts::{notice, text};
use crate::route::View;
use crate::words::{Lang, Tone};

fn headline(lang: Lang, kind: &str) -> (Tone, &'static str) {
    match kind {
        "cap_nearly_used" => (Tone::Warn, lang.t("A cap is nearly used up", "净借记限额即将用尽")),
        "session_unsettled" => (Tone::Bad, lang.t("A session is not settled", "场次逾期未结算")),
        "hold_overdue" => (Tone::Bad, lang.t("A hold has not timed out", "圈存超时未解圈")),
        "hold_timeouts_suspended" => {
            (Tone::Warn, lang.t("Holds wait for the recovery", "圈存超时因恢复未完成而暂停"))
        }
        "delivery_stopped" => {
            (Tone::Bad, lang.t("Delivery to the banks has stopped", "向参与行下发文件已中断"))
        }
        "business_date_old" => (Tone::Warn, lang.t("The business date is old", "营业日长期未切换")),
        "session_end_missed" => (Tone::Warn, lang.t("A session's end was missed", "场次未按时截止")),
        "cut_off_missed" => (Tone::Bad, lang.t("A cut-off was missed", "日切未按时执行")),
        "off_calendar" => (Tone::Bad, lang.t("A journal does not fit the calendar", "账簿与营业日历不符")),
        "calendar_ending" => (Tone::Warn, lang.t("The calendar runs out soon", "营业日历即将用尽")),
        "calendar_run_out" => (Tone::Bad, lang.t("The calendar has run out", "营业日历已用尽")),
        "calendar_unreadable" => {
            (Tone::Warn, lang.t("A node cannot read its calendar", "节点无法读取营业日历"))
        }
        _ => (Tone::Warn, lang.t("Alarm", "告警")),
    }
}

pub(super) fn histories(&Context { lang, cluster, .. }: &Context<'_>) -> Html {
    html! {
        @for history in tercet_health::unsalvaged(&cluster.views) {
            (notice(Tone::Warn, html! {
                strong { (lang.t("A history is not salvaged.", "有一段历史尚未追补。")) } " "
                span lang="en" { (text(&history.id)) ": " (text(&history.description)) ". " }
                (lang.t("For the next step, run ", "查看下一步操作：")) code { "tercet recovery status" }
            }))
        }
    }
}

/// With a `journal`, only its own alarms and those of the calendar.
pub(super) fn notices(&Context { lang, cluster, .. }: &Context<'_>, journal: Option<&str>) -> Html {
    let mut alarms = views::clearing_alarms(&cluster.views);
    alarms.retain(|alarm| alarm.journal.is_empty() || journal.is_none_or(|journal| journal == alarm.journal));
    html! {
        @for alarm in alarms {
            @let (tone, words) = headline(lang, &alarm.kind);
            (notice(tone, html! {
                strong { (words) (lang.t(".", "。")) } " "
                @if !alarm.journal.is_empty() {
                    a href=(View::positions(&alarm.journal, 0).href(lang)) { (text(&alarm.journal)) } ": "
                }
                span lang="en" { (text(&alarm.message)) }
            }))
        }
    }
}
