//! The drills: each recovery time against its target, and a card for each.

use maud::{Html, html};
use tercet_proto::money::format_count;

use super::parts::{at, badge, command, fact, notice, problem, text};
use crate::figures::{duration, moment, percent};
use crate::load::drills::{Checked, Digest, Drill, Drills};
use crate::route::View;
use crate::words::{Lang, Tone, say};

/// The newest so many drills are in the chart.
const BARS: usize = 12;

pub(super) fn screen(lang: Lang, all: &Drills) -> Html {
    html! {
        div .title { h1 { (lang.t("Drills", "演练")) } }
        div .notices data-region {
            @match &all.problem {
                Some(denial) if denial.may_be_denial() => { (notice(Tone::Plain, html! { (lang.t(
                    "Only the role auditor may read the cluster's record of drills.",
                    "仅审计员 (auditor) 角色可读取集群中的演练记录。",
                )) })) }
                Some(other) => { (problem(lang, other)) }
                None => {}
            }
            @for file in &all.unreadable {
                (notice(Tone::Warn, html! { strong { (lang.t("Not a readable report: ", "无法读取的报告：")) } (text(file)) }))
            }
        }
        @if all.drills.iter().any(|one| one.drill.recovery_ms.is_some()) { (chart(lang, &all.drills)) }
        div #drills.cards data-region { @for one in &all.drills { (card(lang, one)) } }
        @if all.drills.is_empty() || !all.has_folder {
            section .card data-region {
                @if all.drills.is_empty() {
                    p { (lang.t("No drill is known here. A drill rehearses a failure and writes a report:", "暂无演练。演练会模拟故障并生成报告：")) }
                    (command("tercet drill run node/drills/leader-zone-loss.toml --out reports/first"))
                }
                @if !all.has_folder {
                    p { (lang.t("For targets and reports, start the console with their folder:", "如需查看目标值与报告，请在启动控制台时指定报告目录：")) }
                    (command("tercet console --reports reports"))
                }
            }
        }
    }
}

/// The drill's name: its id without the time and the random part.
fn name(drill: &Drill) -> &str {
    drill.id.rsplitn(3, '-').nth(2).unwrap_or(&drill.id)
}

/// The tone and the word of a verdict, and its cause.
fn verdict(lang: Lang, drill: &Drill) -> (Tone, &'static str, String) {
    let (word, cause) = drill.verdict.split_once(": ").unwrap_or((drill.verdict.as_str(), ""));
    let (tone, word) = match word {
        "passed" if !cause.is_empty() => (Tone::Warn, lang.t("Passed with reservations", "有保留通过")),
        "passed" => (Tone::Good, lang.t("Passed", "通过")),
        "observed" => (Tone::Plain, lang.t("Observed only", "仅推演")),
        "refused" => (Tone::Warn, lang.t("Refused", "未获准执行")),
        "aborted" => (Tone::Warn, lang.t("Aborted", "已中止")),
        "failed" => (Tone::Bad, lang.t("Failed", "未通过")),
        _ => return (Tone::Warn, lang.t("Unknown", "结论不明"), drill.verdict.clone()),
    };
    (tone, word, cause.to_owned())
}

/// Whether a drill has passed without testing this target, `RTO` or `RPO`. Its verdict then ends with a clause that says so.
fn is_untested(drill: &Drill, target: &str) -> bool {
    let clause = drill.verdict.strip_prefix("passed: ").and_then(|cause| cause.rsplit("; ").next());
    clause.is_some_and(|clause| clause.ends_with(" not tested") && clause.contains(target))
}

/// The badge beside a figure whose target was not tested.
fn untested(lang: Lang, drill: &Drill, target: &str) -> Html {
    html! { @if is_untested(drill, target) { " " (badge(Tone::Warn, lang.t("Not tested", "未经检验"))) " " } }
}

/// The tone of a recovery time that is not known to be too long. Only the report has the target, and says whether it was tested.
fn tone_of_bar(drill: &Drill, digest: Digest) -> Tone {
    match digest {
        Digest::NoReport => Tone::Plain,
        _ if is_untested(drill, "RTO") => Tone::Warn,
        _ => Tone::Good,
    }
}

fn time(lang: Lang, ms: Option<u64>) -> String {
    ms.map_or_else(
        || "–".to_owned(),
        |ms| if ms < 10_000 { duration_ms(lang, ms) } else { duration(lang, ms) },
    )
}

/// Exact, so that a time just above its target does not look equal to it.
fn duration_ms(lang: Lang, ms: u64) -> String {
    let ms = format_count(ms);
    say!(lang, "{ms} ms", "{ms} 毫秒")
}

fn chart(lang: Lang, all: &[Checked]) -> Html {
    let timed: Vec<_> = all.iter().filter_map(|one| Some((one, one.drill.recovery_ms?))).take(BARS).collect();
    let longest = timed.iter().map(|(one, ms)| one.drill.target_ms.unwrap_or(0).max(*ms)).max().unwrap_or(0);
    let x = |ms: u64| at(percent(ms, longest) * 0.98);
    html! {
        section #recovery-times.card data-region {
            h2 { (lang.t("Recovery time against its target", "恢复时间 (RTO) 与目标值")) }
            table .chart { tbody { @for (Checked { drill, digest, .. }, ms) in &timed {
                @let is_late = drill.target_ms.is_some_and(|target| *ms > target);
                @let is_changed = *digest == Digest::Differs;
                @let tone = if is_late || is_changed { Tone::Bad } else { tone_of_bar(drill, *digest) };
                tr {
                    th scope="row" { (text(name(drill))) small { (moment(drill.begun_us)) } }
                    td .plot {
                        svg class={ "bar " (tone.class()) } aria-hidden="true" {
                            rect .track y="4" width="100%" height="16" rx="4" {}
                            rect .fill y="4" width=(x(*ms)) height="16" rx="4" {}
                            @if let Some(target) = drill.target_ms { line .target x1=(x(target)) x2=(x(target)) y1="0" y2="24" {} }
                        }
                    }
                    td .num {
                        @if is_changed { (badge(Tone::Bad, lang.t("Altered", "已改动"))) " " }
                        @if is_late { (badge(Tone::Bad, lang.t("Too slow", "超时"))) " " }
                        (untested(lang, drill, "RTO"))
                        strong { (time(lang, Some(*ms))) }
                        small { (lang.t("target ", "目标 ")) (time(lang, drill.target_ms)) }
                    }
                }
            } } }
            ul .legend {
                li { svg .good aria-hidden="true" { rect .fill width="24" height="16" rx="4" {} } (lang.t("Recovery time", "恢复时间")) }
                li { svg aria-hidden="true" { line .target x1="16" x2="16" y1="0" y2="16" {} } (lang.t("Target", "目标值")) }
            }
        }
    }
}

fn card(lang: Lang, Checked { drill, sha256, digest }: &Checked) -> Html {
    let (tone, word, cause) = verdict(lang, drill);
    // `_drills` records a pass without its reservations, and an altered report's verdict is only its claim.
    let may_have_reservations = *digest == Digest::NoReport && drill.verdict == "passed";
    let tone = if may_have_reservations || *digest == Digest::Differs { Tone::Plain } else { tone };
    let (checked, said) = match digest {
        Digest::Matches => (Tone::Good, lang.t("Digest matches _drills", "摘要与 _drills 一致")),
        Digest::Differs => (Tone::Bad, lang.t("Digest differs from _drills", "摘要与 _drills 不一致")),
        Digest::NotRecorded => (Tone::Warn, lang.t("Not recorded in _drills", "_drills 中无此记录")),
        Digest::AuditorOnly => {
            (Tone::Plain, lang.t("Only an auditor can check the digest", "仅审计员可核验摘要"))
        }
        Digest::Unchecked => (Tone::Warn, lang.t("Digest not checked", "摘要未核验")),
        Digest::NoReport => {
            (Tone::Plain, lang.t("Recorded in _drills, no report here", "已记入 _drills，此处无报告"))
        }
    };
    html! {
        article .card {
            div .title { h2 { (text(name(drill))) } (badge(tone, word)) }
            @if !cause.is_empty() { p .muted lang="en" { (text(&cause)) } }
            @if may_have_reservations {
                p .muted { (lang.t("Only the report says whether the targets were tested.", "目标值是否经过检验，仅见于演练报告。")) }
            }
            dl .facts {
                (fact(lang.t("Date", "时间"), html! { (moment(drill.begun_us)) }))
                (fact(lang.t("Recovery time", "恢复时间"), html! { (time(lang, drill.recovery_ms)) (untested(lang, drill, "RTO")) }))
                (fact(lang.t("Missing entries", "丢失分录"), html! { (drill.missing.map_or_else(|| "–".to_owned(), format_count)) (untested(lang, drill, "RPO")) }))
            }
            div .title {
                (badge(checked, said))
                @if let Some(digest) = sha256 {
                    a href=(View::Report { digest: digest.clone() }.href(lang)) { (lang.t("Open the report", "查看报告")) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_that_was_not_tested_is_marked_in_both_languages() {
        // The verdict, and the marks in the chart and on the card together.
        for (verdict, marks) in [
            ("passed", 0),
            ("passed: but salvage is not done", 0),
            ("passed: but the RPO target was not tested", 1),
            ("passed: but salvage is not done; the RTO target was not tested", 2),
            ("passed: but the RTO and RPO targets were not tested", 3),
        ] {
            let drill = Drill { verdict: verdict.into(), recovery_ms: Some(54), ..Drill::default() };
            let drills = vec![Checked { drill, sha256: None, digest: Digest::Matches }];
            let all = Drills { drills, ..Drills::default() };
            for (lang, mark) in [(Lang::English, "Not tested"), (Lang::Chinese, "未经检验")] {
                assert_eq!(screen(lang, &all).into_string().matches(mark).count(), marks, "{verdict}");
            }
        }
    }

    #[test]
    fn a_drill_without_its_report_is_never_shown_as_good() {
        for (verdict, digest, is_good, has_note) in [
            ("passed", Digest::Matches, true, false),
            ("passed", Digest::NoReport, false, true),
            ("failed: clients waited for 54 ms, the target is 50ms", Digest::NoReport, false, false),
        ] {
            let drill = Drill { verdict: verdict.into(), recovery_ms: Some(54), ..Drill::default() };
            let all = Drills { drills: vec![Checked { drill, sha256: None, digest }], ..Drills::default() };
            let page = screen(Lang::English, &all).into_string();
            let found = ["bar good", "badge good", "Only the report says"].map(|part| page.contains(part));
            assert_eq!(found, [is_good, is_good, has_note], "{verdict} {digest:?}");
        }
    }
}
