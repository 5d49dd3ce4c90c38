//! Decides and raises a release's cluster, and says which steps of its transcript are open work for the converted journals.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use super::cluster::{Cluster, Ended, json_values, retry};

/// The commands that book something, or that a cluster needs before it can.
const WORK: &str = "account append balance calendar certs day deliver failback hold import pay rejoin reverse salvage session settle takeover";

/// The line of a transcript after which its cluster is converted. None: its first `start`. Some start a member later, and one retries all
/// entries as a writer, who may not repeat a decision.
pub(super) fn last_line_before(fixture: &Path) -> Option<usize> {
    let lines =
        [("de93de6/damaged", 7), ("de93de6/degraded", 7), ("0e1e82f/recovering", 7), ("de93de6/tls", 10)];
    lines.into_iter().find_map(|(name, line)| fixture.ends_with(name).then_some(line))
}

pub(super) fn is_work(line: &str) -> bool {
    WORK.split(' ').any(|verb| line.split(' ').next() == Some(verb))
        // It waits until a hold has timed out.
        || line.starts_with("entry tercet-timeout-")
}

/// Whether the answer of a command is compared: it has amounts or verdicts, and nothing that a conversion changes but [`is_moved`] fields.
pub(super) fn is_compared(line: &str) -> bool {
    ["balance", "import", "deliver"].iter().any(|verb| line.starts_with(verb))
}

/// Whether a field may differ after a conversion, whose entries take seqs.
pub(super) fn is_moved(field: &str) -> bool {
    field.to_lowercase().ends_with("seq")
}

/// Fails unless the raise is refused until each journal is decided, and then gives it every rule and keeps its entries.
pub(super) fn convert(cluster: &Cluster) -> Result<(), String> {
    let run = |line: &str, is_expected: &dyn Fn(&Ended) -> bool| {
        let certs = if cluster.path("certs").exists() { "--certs certs/ops" } else { "" };
        retry(|| {
            let ended = cluster.run(&format!("{line} {certs}"))?;
            if is_expected(&ended) { Ok(ended.stdout) } else { Err(format!("tercet {line}: {ended:?}")) }
        })
    };
    let ask = |line: &str| json_values(&run(line, &|ended| ended.code == Some(0))?);
    let mut before = BTreeMap::<String, Vec<Value>>::new();
    for journal in ask("journal list --json")? {
        let name = journal["name"].as_str().expect("a name");
        let chain = vec![journal["creationRecord"].clone(), journal["head"].clone()];
        before.extend((!name.starts_with('_')).then(|| (name.to_owned(), chain)));
    }
    run("level raise --json", &|ended| {
        ended.code == Some(3) && ended.stderr.contains("conversion-undecided")
    })?;
    for name in before.keys() {
        let answers = "--accept-rules --floors unlimited --class geo --reason upgrade --json";
        ask(&format!("journal decide --journal {name} {answers}"))?;
    }
    ask("level raise --json")?;
    for (name, chain) in &before {
        ask(&format!("journal check --journal {name} --json"))?;
        let seq = chain[1]["seq"].as_str().expect("a seq");
        let journal = ask(&format!("journal show --journal {name} --json"))?;
        let kept = ask(&format!("read --journal {name} --from {seq} --to {seq}"))?;
        if (&journal[0]["creationRecord"], &kept[0]["chainHash"]) != (&chain[0], &chain[1]["chainHash"]) {
            return Err(format!("{name} had {chain:?}, and has {journal:?} with {kept:?}"));
        }
    }
    Ok(())
}
