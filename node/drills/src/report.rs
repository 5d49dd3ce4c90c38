//! The report of a drill, and the summary of it that the cluster keeps.
//!
//! Invariants: times are on the clock of the process that has run the drill, in milliseconds, because the nodes' clocks may differ; the
//! summary is a function of the report's bytes.

mod targets;

use std::time::Instant;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_base::hex::encode as hex;
use tercet_clearing::text::printable;
use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_recovery::control::ask_all;

use crate::checks::Check;
use crate::error::Error;
use crate::external::{TakenOver, Witnessed};
use crate::leadership::Leadership;
use crate::people::People;
use crate::plan::{Drill, Mode, Targets};
use crate::salvage::{self, Salvage, State};
use crate::untested::NotTested;
pub(crate) use crate::untested::PASSED;

pub const FORMAT: u32 = 1;
const OBSERVED: &str = "observed: nothing was imposed";
/// A picture shows this much before a step, and after its last mark.
const MARGIN_MS: f64 = 500.0;
const PICTURE_PARTS: usize = 200;

/// The report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Report {
    pub format: u32,
    /// The drill's name and time: the key of its entry in the cluster.
    pub id: String,
    pub drill: String,
    pub mode: Mode,
    pub cluster_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub people: Option<People>,
    pub version: String,
    /// RFC 3339, UTC.
    pub begun: String,
    pub ended: String,
    pub targets: Targets,
    pub checks: Vec<Value>,
    pub steps: Vec<StepReport>,
    pub probed: Option<Probed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub takeover: Option<TakenOver>,
    /// The longest time without an acknowledgement in any step.
    pub rto_ms: Option<f64>,
    /// Why it was aborted; empty: it was not.
    pub aborted: String,
    pub verdict: String,
    /// Of the drill's takeover, and of every history that was open when the drill ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub salvage: Vec<Salvage>,
    #[serde(default, skip_serializing_if = "NotTested::is_empty")]
    pub not_tested: NotTested,
    /// The digest of report.html, which the digest of this file thereby covers. None: the report is older than 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_sha256: Option<String>,
}

/// What a step has done.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StepReport {
    pub what: String,
    /// Since the drill's beginning.
    pub from_ms: f64,
    /// Until the cluster has recovered from it, or the drill was aborted.
    pub lasts_ms: f64,
    /// The longest time without an acknowledgement. It may go on if the drill was aborted. None: nothing was ever acknowledged.
    pub rto_ms: Option<f64>,
    /// The ends of that time, since the step's beginning.
    pub gap_ms: Option<(f64, f64)>,
    pub marks: Vec<Mark>,
    pub acknowledged: Picture,
    /// None: the step is no external fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<Witnessed>,
    /// The zone that `@leader` stood for. None: the step does not name the leader's zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_zone: Option<String>,
    /// None: the report is older than 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leadership: Option<Leadership>,
    /// Why this fault or switchover says nothing about the target for the recovery time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rto_not_tested: Option<String>,
}

/// What the drill's own client has done and was told.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Probed {
    pub journal: String,
    pub sent: u64,
    pub acknowledged: u64,
    pub refused: u64,
    /// Neither acknowledged nor refused in time.
    pub unknown: u64,
    /// Acknowledged, and not in the journal.
    pub missing: u64,
    /// The last error; empty: there was none.
    pub last_error: String,
}

/// Something that happened in a step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mark {
    /// Since the step's beginning.
    pub at_ms: f64,
    pub what: String,
    /// What a node has said about it; empty: nothing.
    pub who: String,
}

/// The number of acknowledgements in equal parts of a time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Picture {
    /// Since the step's beginning.
    pub from_ms: f64,
    pub part_ms: f64,
    pub counts: Vec<u32>,
}

impl Picture {
    /// An empty picture from shortly before a step until shortly after the last moment that it has to show.
    #[expect(clippy::cast_precision_loss, reason = "a small constant")]
    pub fn around(last_mark_ms: f64) -> Self {
        let part_ms = (last_mark_ms.max(0.0) + 2.0 * MARGIN_MS) / PICTURE_PARTS as f64;
        Self { from_ms: -MARGIN_MS, part_ms, counts: vec![0; PICTURE_PARTS] }
    }

    /// Counts an acknowledgement, if the picture shows its time.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
    pub fn count(&mut self, at_ms: f64) {
        let part = (at_ms - self.from_ms) / self.part_ms;
        if part >= 0.0
            && let Some(count) = self.counts.get_mut(part as usize)
        {
            *count += 1;
        }
    }
}

/// The time from one moment to another, which may be earlier, in milliseconds.
pub fn ms_between(from: Instant, to: Instant) -> f64 {
    let ms = |from: Instant, to: Instant| to.saturating_duration_since(from).as_secs_f64() * 1e3;
    // A tenth of a microsecond is more than the clocks are worth.
    ((ms(from, to) - ms(to, from)) * 1e3).round() / 1e3
}

/// A drill's name and time, and a random part, because two drills may begin in the same second.
pub fn id_of(name: &str, begun: Timestamp) -> String {
    format!("{name}-{}-{:04x}", begun.strftime("%Y%m%dT%H%M%SZ"), rand::random::<u16>())
}

impl Report {
    /// A report without any step yet.
    ///
    /// # Errors
    /// No node answers.
    pub async fn begin(
        client: &Client,
        drill: &Drill,
        checks: &[Check],
        begun: Timestamp,
    ) -> Result<Self, Error> {
        let topology = client.topology().await?;
        let views = ask_all(client, topology.nodes).await;
        let known = views.iter().filter_map(|view| view.status.as_ref().ok());
        let cluster_id = known.map(|status| status.cluster_id.clone()).find(|id| !id.is_empty());
        Ok(Self {
            format: FORMAT,
            id: id_of(&drill.name, begun),
            drill: drill.name.clone(),
            mode: drill.mode,
            cluster_id: cluster_id.unwrap_or_default(),
            cluster_name: Some(topology.cluster_name),
            people: None,
            salvage: Vec::new(),
            not_tested: NotTested::default(),
            page_sha256: None,
            version: env!("CARGO_PKG_VERSION").into(),
            begun: begun.to_string(),
            ended: String::new(),
            targets: drill.targets,
            checks: checks.iter().map(Check::to_value).collect(),
            steps: Vec::new(),
            probed: None,
            takeover: None,
            rto_ms: None,
            aborted: String::new(),
            verdict: String::new(),
        })
    }

    /// The day on which the drill began, YYYY-MM-DD.
    pub fn business_date(&self) -> String {
        self.begun.chars().take("YYYY-MM-DD".len()).collect()
    }

    /// Judges the drill.
    pub fn conclude(&mut self, drill: &Drill, is_fit: bool) {
        self.ended = Timestamp::now().to_string();
        self.rto_ms = self.steps.iter().filter_map(|step| step.rto_ms).reduce(f64::max);
        targets::mark(drill, self);
        self.verdict = self.judge(drill, is_fit);
    }

    /// Asks the cluster how far salvage is now.
    pub async fn current_salvage(&self, client: &Client) -> Vec<Salvage> {
        let takeover = self.takeover.as_ref().map(|takeover| (self.cluster_id.as_str(), takeover.epoch));
        salvage::look_up(client, takeover, &self.salvage).await
    }

    /// The worst state of salvage. None: nothing was left to salvage.
    pub fn reservation(&self) -> Option<State> {
        self.salvage.iter().map(|one| one.state).max().filter(|state| *state != State::Salvaged)
    }

    /// The verdict as people are shown it. The field itself stays `passed`, because programs compare it.
    pub fn verdict_in_words(&self) -> String {
        let reservation = self.reservation().filter(|_| self.verdict == PASSED);
        reservation.map_or_else(|| self.verdict.clone(), |state| format!("{PASSED}: but {}", state.words()))
    }

    /// The same with the targets that were not tested, for places that have only one line for the result.
    pub fn qualified_verdict(&self) -> String {
        self.not_tested.qualify(self.verdict_in_words())
    }

    /// The cluster, the people and the state of salvage, each with its label.
    pub fn audit_facts(&self) -> Vec<(&'static str, String)> {
        let id = &self.cluster_id;
        let mut facts = vec![(
            "Cluster",
            self.cluster_name.as_ref().map_or_else(|| id.clone(), |name| format!("{name} ({id})")),
        )];
        let of_takeover = self.takeover.as_ref().and_then(|takeover| takeover.people.as_ref());
        for (labels, people) in [
            (["Operator", "Approvers", "Reason"], self.people.as_ref()),
            (["Takeover operator", "Takeover approvers", "Takeover reason"], of_takeover),
        ] {
            facts.extend(labels.into_iter().zip(people.into_iter().flat_map(People::describe)));
        }
        facts.extend(self.salvage.iter().map(|one| ("When the drill ended", one.to_string())));
        facts
    }

    fn judge(&self, drill: &Drill, is_fit: bool) -> String {
        if !is_fit {
            return "refused: a check has failed".into();
        }
        if self.mode == Mode::Observe {
            return OBSERVED.into();
        }
        if let Some((_, failed)) = self.externals().find(|(_, seen)| !seen.failure.is_empty()) {
            return format!("failed: {}", failed.failure);
        }
        if !self.aborted.is_empty() {
            return format!("aborted: {}", self.aborted);
        }
        // Nobody knows then since when clients have waited.
        if self.externals().any(|(_, seen)| seen.latency.before.is_none()) {
            return "failed: the fault began before the drill had measured anything".into();
        }
        if let Some(why) = self.takeover.as_ref().and_then(|takeover| takeover.loss?.broken_promise()) {
            return format!("failed: {why}");
        }
        let Targets { rto, rpo } = drill.targets;
        let missing = self.probed.as_ref().map_or(0, |probed| probed.missing);
        let unserved = self.steps.iter().find(|step| step.rto_ms.is_none());
        match self.rto_ms {
            _ if missing > rpo => {
                format!("failed: {missing} acknowledged entries are missing, at most {rpo} may be")
            }
            _ if unserved.is_some() => "failed: clients were not served after a step".into(),
            Some(took_ms) if took_ms > rto.0.as_secs_f64() * 1e3 => {
                format!("failed: clients waited for {took_ms:.0} ms, the target is {rto}")
            }
            _ => PASSED.into(),
        }
    }

    /// The steps whose faults people were to cause.
    pub fn externals(&self) -> impl Iterator<Item = (&StepReport, &Witnessed)> {
        self.steps.iter().filter_map(|step| Some((step, step.external.as_ref()?)))
    }

    /// Whether the drill has done what it was to do. Salvage may still be due.
    pub fn passed(&self) -> bool {
        self.verdict == PASSED || self.verdict == OBSERVED
    }

    /// The bytes of the file.
    ///
    /// # Errors
    /// It cannot be written as JSON.
    pub fn to_json(&self) -> Result<Vec<u8>, Error> {
        Ok(serde_json::to_vec_pretty(self)?)
    }

    /// Reads a file.
    ///
    /// # Errors
    /// It is no report of this version.
    pub fn from_json(bytes: &[u8]) -> Result<Self, String> {
        let report: Self = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if report.format == FORMAT { Ok(report) } else { Err(format!("it has format {}", report.format)) }
    }

    /// What was lost, who took part, what was not tested, and the verdict: a line for each.
    pub fn conclusion(&self) -> String {
        let mut text = String::new();
        if let Some(takeover) = &self.takeover {
            text += &(takeover.statement() + "\n");
        }
        if let Some(probed) = &self.probed {
            let Probed { sent, acknowledged, refused, unknown, missing, .. } = probed;
            text += &format!(
                "{sent} appends: {acknowledged} acknowledged, {refused} refused, {unknown} unknown; {missing} acknowledged ones are missing\n"
            );
        }
        let facts = self.audit_facts().into_iter().map(|(label, fact)| format!("{label}: {fact}"));
        // If no step has tested the target, the sentence about the whole drill says so.
        let untested = (1_u32..).zip(&self.steps).filter_map(|(number, step)| {
            let why = step.rto_not_tested.as_ref().filter(|_| self.not_tested.rto.is_none())?;
            Some(format!("Step {number} did not test the RTO target: {why}."))
        });
        for line in facts.chain(untested).chain(self.not_tested.sentences()) {
            text += &format!("{}\n", printable(&line));
        }
        text + &format!("drill {}: {}", self.id, self.qualified_verdict())
    }
}

/// What the cluster keeps of a report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Summary {
    pub drill: String,
    pub verdict: String,
    pub rto_ms: Option<f64>,
    pub missing: Option<u64>,
    /// Of the file, in hexadecimal.
    pub report_sha256: String,
}

impl Summary {
    /// Summarises a report that was written as `json`.
    pub fn from_report(report: &Report, json: &[u8]) -> Self {
        Self {
            drill: report.id.clone(),
            verdict: report.verdict.clone(),
            rto_ms: report.rto_ms,
            missing: report.probed.as_ref().map(|probed| probed.missing),
            report_sha256: hex(&sha256(json)),
        }
    }

    /// The request that records it.
    ///
    /// # Errors
    /// It cannot be written as JSON.
    pub fn to_request(&self, begun: Timestamp) -> Result<v1::RecordDrillRequest, Error> {
        let summary = serde_json::to_vec(self)?;
        let business_date = begun.strftime("%F").to_string();
        Ok(v1::RecordDrillRequest { drill: self.drill.clone(), business_date, summary: summary.into() })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::external::{IS_EXTERNAL, Latency, Loss, Timed};
    use crate::leadership::Leader;

    /// A node's zone is the first letter of its name. An empty name stands for no leader.
    fn led(before: &str, after: &str) -> Option<Leadership> {
        let leader = |node: &str| {
            let site = if node == "c1" { "west" } else { "east" };
            Some(Leader { node: node.into(), zone: node.get(..1)?.into(), site: site.into() })
        };
        Some(Leadership { group: 0, before: leader(before), after: leader(after) })
    }

    fn report(rto_ms: Option<f64>, missing: u64) -> (Drill, Report) {
        let drill: Drill =
            "name = \"n\"\nmode = \"live\"\ntargets = { rto = \"2s\" }\nsteps = [{ do = \"wait\", for = \"1s\" }]"
                .parse()
                .unwrap();
        let step = StepReport {
            what: "wait".into(),
            from_ms: 0.0,
            lasts_ms: 1.0,
            rto_ms,
            gap_ms: None,
            marks: Vec::new(),
            acknowledged: Picture::around(0.0),
            external: None,
            leader_zone: None,
            leadership: led("a1", "b1"),
            rto_not_tested: None,
        };
        let report = Report {
            format: FORMAT,
            id: "n-20261222T000000Z".into(),
            drill: "n".into(),
            mode: Mode::Live,
            cluster_id: "c".into(),
            cluster_name: None,
            people: None,
            salvage: Vec::new(),
            not_tested: NotTested::default(),
            page_sha256: None,
            version: "0".into(),
            begun: "2026-12-22T00:00:00Z".into(),
            ended: String::new(),
            targets: drill.targets,
            checks: Vec::new(),
            steps: vec![step],
            probed: Some(Probed { missing, ..Probed::default() }),
            takeover: None,
            rto_ms: None,
            aborted: String::new(),
            verdict: String::new(),
        };
        (drill, report)
    }

    #[test]
    fn the_verdict_names_what_was_missed() {
        let verdict = |rto_ms, missing, aborted: &str, is_fit| {
            let (drill, mut report) = report(rto_ms, missing);
            report.aborted = aborted.into();
            report.conclude(&drill, is_fit);
            report.verdict
        };
        assert_eq!(verdict(Some(900.0), 0, "", true), "passed");
        assert_eq!(
            verdict(Some(2_100.0), 0, "", true),
            "failed: clients waited for 2100 ms, the target is 2s"
        );
        assert_eq!(verdict(None, 0, "", true), "failed: clients were not served after a step");
        assert!(verdict(Some(1.0), 1, "", true).starts_with("failed: 1 acknowledged"));
        assert_eq!(
            verdict(Some(1.0), 0, "a blocked time has begun", true),
            "aborted: a blocked time has begun"
        );
        assert!(verdict(Some(1.0), 0, "", false).starts_with("refused"));
    }

    #[test]
    fn an_external_fault_has_to_be_measured_and_a_takeover_to_keep_its_promises() {
        let verdict = |failure: &str, samples: &[f64], loss: Loss| {
            let (mut drill, mut report) = report(Some(900.0), loss.city_missing);
            let mut seen = Witnessed { failure: failure.into(), ..Witnessed::default() };
            seen.latency.before = Latency::from_samples(samples.to_vec());
            (drill.targets.rpo, report.steps[0].external) = (5, Some(seen));
            report.takeover =
                Some(TakenOver { epoch: 2, loss: Some(loss), certificate: vec!["<b>".into()], people: None });
            report.conclude(&drill, true);
            assert_eq!(Report::from_json(&report.to_json().unwrap()).unwrap(), report);
            let page = crate::page::render(&report);
            assert!(page.contains(IS_EXTERNAL) && page.contains("&lt;b&gt;") && !page.contains("<b>"));
            report.verdict
        };
        let none = Loss::default();
        for (failure, samples, loss, expected) in [
            ("", &[1.0][..], Loss { city_missing: 5, ..none }, "passed"),
            ("", &[1.0], Loss { city_missing: 6, ..none }, "failed: 6 acknowledged"),
            ("", &[1.0], Loss { geo_missing: 1, ..none }, "failed: 1 entry is missing of class geo"),
            ("", &[1.0], Loss { later_missing: 2, ..none }, "failed: 2 entries are missing of those"),
            ("", &[], none, "failed: the fault began before"),
            ("zone <b> stayed", &[1.0], none, "failed: zone <b> stayed"),
        ] {
            let said = verdict(failure, samples, loss);
            assert!(said.starts_with(expected), "{said}");
        }
    }

    #[test]
    fn the_verdict_is_a_bare_pass_only_when_salvage_is_done() {
        for state in [State::Salvaged, State::WrittenOff, State::NotTracked, State::Unknown, State::Open] {
            let (drill, mut report) = report(Some(900.0), 0);
            report.salvage = [state, State::Salvaged]
                .map(|state| Salvage { history: None, state, detail: String::new() })
                .into();
            report.conclude(&drill, true);
            assert!(report.passed());
            assert_eq!(report.verdict_in_words() == PASSED, state == State::Salvaged, "{state:?}");
        }
    }

    #[test]
    fn a_target_that_could_not_be_missed_is_not_tested() {
        let cut = r#"do = "fault", kind = "cut", zone = "a", for = "10s""#;
        let unplug = r#"do = "external", zone = "a", within = "1h""#;
        let takeover = r#"do = "external", site = "east", within = "1h", takeover = true"#;
        let (switchover, wait) = (r#"do = "switchover", to = "b""#, r#"do = "wait", for = "10s""#);
        // The step, its two targets, and whether each is tested.
        for (step, rto, rpo, expected) in [
            (cut, "5s", 999, (true, true)),
            (cut, "10s", 1_000, (false, false)),
            (unplug, "3s", 0, (true, true)),
            (unplug, "5s", 0, (false, true)),
            (takeover, "10m", 198, (true, true)),
            (takeover, "60m", 199, (false, false)),
            (switchover, "14s", 0, (true, true)),
            (switchover, "15s", 0, (false, true)),
            (wait, "5s", 0, (false, false)),
            (wait, "500ms", 0, (true, false)),
        ] {
            let drill: Drill =
                format!("name = 'n'\ntargets = {{ rto = '{rto}', rpo = {rpo} }}\nsteps = [{{ {step} }}]")
                    .parse()
                    .unwrap();
            let (_, mut report) = report(Some(900.0), 0);
            let stages = vec![Timed { what: String::new(), from_ms: 0.0, lasts_ms: 4_000.0 }; 2];
            report.steps[0].lasts_ms = 12_000.0;
            report.steps[0].external = Some(Witnessed { stages, ..Witnessed::default() });
            report.probed = Some(Probed { acknowledged: 1_000, ..Probed::default() });
            let loss = Some(Loss { city_acknowledged: 199, ..Loss::default() });
            report.takeover = (step == takeover).then(|| TakenOver { loss, ..TakenOver::default() });
            report.conclude(&drill, true);
            assert_eq!(
                (report.not_tested.rto.is_none(), report.not_tested.rpo.is_none()),
                expected,
                "{step}, {rto}, {rpo}"
            );
        }
    }

    /// A drill without a failover says that its targets were not tested.
    #[test]
    fn only_a_change_of_the_leader_tests_the_targets() {
        let fault = |place: &str| format!("{{ do = 'fault', kind = 'cut', {place}, for = '10s' }}");
        let (a, leading) = (fault("zone = 'a'"), fault("zone = '@leader'"));
        let (link, site) = (fault("between = ['a', 'b']"), fault("site = 'east'"));
        let unplug = "{ do = 'external', nodes = ['a1'], within = '1h' }".to_owned();
        let takeover = "{ do = 'external', site = 'east', within = '1h', takeover = true }".to_owned();
        let switchover = "{ do = 'switchover', to = 'b' }".to_owned();
        // The steps, each with its leaders before and after; and why the targets were not tested.
        for (steps, why) in [
            (vec![(&a, "a1", "b1")], ""),
            (vec![(&a, "b1", "b1")], "missed the leader, b1 in zone b"),
            (vec![(&a, "b1", "b2")], "missed the leader"),
            (vec![(&a, "a1", "a1")], "a1 in zone a stayed the leader"),
            (vec![(&a, "a1", "")], "no failover was seen"),
            (vec![(&leading, "b1", "a2")], ""),
            (vec![(&link, "a1", "a1")], "stayed the leader"),
            (vec![(&link, "a1", "b1")], ""),
            (vec![(&site, "c1", "a1")], ""),
            (vec![(&unplug, "a1", "a2")], ""),
            (vec![(&unplug, "a2", "a2")], "missed the leader"),
            (vec![(&takeover, "a1", "a2")], "no takeover took place"),
            (vec![(&switchover, "b1", "b1")], "no switchover took place"),
            (vec![(&switchover, "a1", "b1"), (&a, "b1", "b1")], "missed the leader"),
            (vec![(&a, "a1", "b1"), (&a, "b1", "b1")], ""),
        ] {
            let planned: Vec<&str> = steps.iter().map(|(step, ..)| step.as_str()).collect();
            let drill: Drill =
                format!("name = 'n'\ntargets = {{ rto = '2s' }}\nsteps = [{}]", planned.join(", "))
                    .parse()
                    .unwrap();
            let (_, mut report) = report(Some(54.0), 0);
            let stages = vec![Timed { what: String::new(), from_ms: 0.0, lasts_ms: 4_000.0 }; 2];
            let mut witnessed = Witnessed { stages, ..Witnessed::default() };
            witnessed.latency.before = Latency::from_samples(vec![1.0]);
            let seen = StepReport { lasts_ms: 12_000.0, external: Some(witnessed), ..report.steps.remove(0) };
            report.steps = steps
                .iter()
                .map(|(_, before, after)| StepReport { leadership: led(before, after), ..seen.clone() })
                .collect();
            report.probed = Some(Probed { acknowledged: 1_000, ..Probed::default() });
            report.conclude(&drill, true);
            assert_eq!(report.verdict, PASSED);
            assert_eq!(Report::from_json(&report.to_json().unwrap()).unwrap(), report);
            let (said, page) = (report.conclusion(), crate::page::render(&report));
            if why.is_empty() {
                assert!(report.not_tested.is_empty() && said.ends_with(": passed"), "{said}");
                assert_eq!(said.contains("Step 2 did not test"), steps.len() == 2, "{said}");
                continue;
            }
            for reason in [&report.not_tested.rto, &report.not_tested.rpo] {
                assert!(reason.as_ref().is_some_and(|reason| reason.contains(why)), "{steps:?}: {reason:?}");
            }
            assert!(said.ends_with("passed: but the RTO and RPO targets were not tested"), "{said}");
            assert!(page.contains(why) && page.contains("(not tested)"), "{steps:?}");
        }
    }

    #[test]
    fn the_reason_for_an_untested_target_denies_no_failover_that_took_place() {
        let step = "{ do = 'fault', kind = 'cut', zone = 'a', for = '1s' }";
        let drill: Drill =
            format!("name = 'n'\ntargets = {{ rto = '2s' }}\nsteps = [{step}, {step}]").parse().unwrap();
        let (_, mut report) = report(Some(54.0), 0);
        let failover = report.steps.remove(0);
        report.steps = vec![StepReport { leadership: led("a1", "a1"), ..failover.clone() }, failover];
        report.conclude(&drill, true);
        let why = report.not_tested.rto.unwrap();
        assert!(why.starts_with("the fault ended within the target"), "{why}");
    }

    /// The digest is that of the entry which the same release has written into `_drills`.
    #[test]
    fn a_report_of_d48d819_keeps_its_summary_and_its_form() {
        let json = include_bytes!("d48d819.json");
        let report = Report::from_json(json).unwrap();
        assert_eq!(
            Summary::from_report(&report, json).report_sha256,
            "eb9124a73c9845af5b80cd4a4aa568bcdb5a19ebf5a5d60622e4d661792e739c"
        );
        assert_eq!(report.to_json().unwrap(), json, "that release refuses a report with any other field");
    }

    #[test]
    fn a_changed_report_has_another_summary() {
        let (drill, mut report) = report(Some(900.0), 0);
        report.conclude(&drill, true);
        let json = report.to_json().unwrap();
        assert_eq!(Report::from_json(&json).unwrap(), report);
        let tampered = String::from_utf8(json.clone()).unwrap().replace("900.0", "90.0");
        let read = Report::from_json(tampered.as_bytes()).unwrap();
        assert_ne!(Summary::from_report(&report, &json), Summary::from_report(&read, tampered.as_bytes()));
        assert_eq!(report.business_date(), "2026-12-22");
    }

    #[test]
    fn a_picture_counts_from_shortly_before_the_step_to_shortly_after_its_last_mark() {
        let mut picture = Picture::around(1_000.0);
        [-501.0, -500.0, -491.0, 1_499.0, 1_501.0].into_iter().for_each(|at_ms| picture.count(at_ms));
        assert_eq!((picture.counts[0], picture.counts[PICTURE_PARTS - 1]), (2, 1));
        let begun = Instant::now();
        assert!((ms_between(begun + Duration::from_millis(5), begun) + 5.0).abs() < 1e-9);
    }
}
