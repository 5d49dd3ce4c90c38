//! `tercet certs show` and `tercet certs check`: which certificates are in use, and which have to be replaced.
//!
//! Invariant: a node that does not answer counts as one that needs whatever is asked about, unless it has left the cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use tercet_base::{input, utc};
use tercet_proto::tls::{CERT, NODE_CA, Subject, certificates_in, domain_of_authority, expiry_of, now_s};
use tercet_proto::v1;

use super::files;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{Column, hex, print, table};
use crate::common::views::{NodeView, gather, has_left};

/// Arguments of `tercet certs show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs show certs/a1 ca
  tercet certs show --json")]
pub(crate) struct ShowArgs {
    /// Directories with certificates; without one, the nodes are asked
    #[arg(value_name = "DIR")]
    dirs: Vec<PathBuf>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet certs check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs check --days 30
  tercet certs check --without old-ca/node-ca.pem

Exit code 5 if a node's certificate, one above it or the clients' authority expires within that time, if clients or other nodes would refuse a
node, if a node does not use its new files, or if it still needs an authority that is to go. To replace an authority: let all nodes trust both, replace all certificates, then remove the old one.")]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// A certificate that expires within so many days has to be replaced
    #[arg(long, value_name = "N", default_value_t = 14)]
    days: u32,
    /// An authority that is to be removed
    #[arg(long, value_name = "FILE")]
    without: Option<PathBuf>,
}

/// Arguments of `tercet certs reload`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs reload
  tercet certs reload a1

Nodes look at their files every ten seconds by themselves. What does not fit is not used: the former certificates stay.")]
pub(crate) struct ReloadArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Only these nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

/// A certificate, and where it is.
struct Found {
    place: String,
    name: String,
    expires_at_s: i64,
    serial: String,
    note: String,
}

fn date(at_s: i64) -> String {
    utc::rfc3339(at_s.saturating_mul(1_000_000)).unwrap_or_else(|| at_s.to_string())
}

fn in_dir(dir: &Path) -> Result<Found, Failure> {
    let place = dir.display().to_string();
    let wrong = |why: String| Failure::input(format!("{place}: {why}"));
    if !dir.join(CERT).exists() {
        let (domain, expires_at_s) = domain_of_authority(&files::read(&dir.join(NODE_CA))?).map_err(wrong)?;
        let note = "the authorities".into();
        return Ok(Found { place, name: domain, expires_at_s, serial: String::new(), note });
    }
    let chain = certificates_in(files::read(&dir.join(CERT))?.as_bytes()).map_err(wrong)?;
    // A directory that was made by `certs csr` may have no authorities yet.
    let authorities =
        input::read(&dir.join(NODE_CA), input::SMALL).ok().and_then(|pem| certificates_in(&pem).ok());
    let expiry = expiry_of(&chain, &authorities.unwrap_or_default(), now_s()).map_err(wrong)?;
    let Subject { name, serial, not_after_s, .. } = Subject::of(&chain[0]).map_err(wrong)?;
    let expired = (expiry.not_after_s <= now_s()).then(|| "EXPIRED".to_owned());
    let limited = (expiry.not_after_s < not_after_s).then(|| format!("ends with {}", expiry.what));
    let note = expired.into_iter().chain(limited).collect::<Vec<_>>().join(": ");
    Ok(Found { place, name: name.to_string(), expires_at_s: expiry.not_after_s, serial, note })
}

fn of_node(node: &v1::NodeInfo, status: Option<&v1::NodeStatus>) -> Found {
    let place = node.name.clone();
    let nothing = |note: &str| Found {
        place: place.clone(),
        name: String::new(),
        expires_at_s: 0,
        serial: String::new(),
        note: note.into(),
    };
    match status.map(|status| &status.certificate) {
        None => nothing("does not answer"),
        Some(None) => nothing("speaks without TLS"),
        Some(Some(used)) => Found {
            place: place.clone(),
            name: used.name.clone(),
            expires_at_s: used.expires_at_s,
            serial: used.serial.clone(),
            note: if used.fault.is_empty() { used.flaws.join("; ") } else { used.fault.clone() },
        },
    }
}

pub(super) async fn show(args: ShowArgs) -> Result<(), Failure> {
    let found: Vec<Found> = if args.dirs.is_empty() {
        let views = gather(&args.endpoint.connect()?).await?;
        views.iter().map(|view| of_node(&view.info, view.status.as_ref().ok())).collect()
    } else {
        args.dirs.iter().map(|dir| in_dir(dir)).collect::<Result<_, _>>()?
    };
    if args.json {
        for Found { place, name, expires_at_s, serial, note } in found {
            print(&json!({ "place": place, "name": name, "expires_at_s": expires_at_s, "serial": serial, "note": note }).to_string())?;
        }
        return Ok(());
    }
    let until = |at_s| if at_s == 0 { String::new() } else { date(at_s) };
    let rows: Vec<Vec<String>> = found
        .into_iter()
        .map(|found| vec![found.place, found.name, until(found.expires_at_s), found.serial, found.note])
        .collect();
    let columns = ["place", "name", "valid until", "serial", ""].map(Column::Text);
    print(&table(&columns, &rows))
}

/// What is wrong with a node's certificates, which have to last until `until_s`.
fn faults_of(view: &NodeView, all: &[NodeView], until_s: i64, without: Option<&str>) -> Vec<String> {
    let used = match view.status.as_ref().map(|status| &status.certificate) {
        Err(why) => return vec![format!("does not answer: nobody knows what it needs ({why})")],
        Ok(None) => return vec!["speaks without TLS".into()],
        Ok(Some(used)) => used,
    };
    let mut faults = Vec::new();
    if !used.fault.is_empty() {
        faults.push(format!("does not use its new files: {}", used.fault));
    }
    if without == Some(used.issuer.as_str()) {
        faults.push("has a certificate of that authority".into());
    }
    if used.expires_at_s < until_s {
        let with =
            if used.expiring.is_empty() { String::new() } else { format!(" (the end of {})", used.expiring) };
        faults.push(format!("has a certificate that expires at {}{with}", date(used.expires_at_s)));
    }
    if (1..until_s).contains(&used.client_authority_expires_at_s) {
        let at = date(used.client_authority_expires_at_s);
        faults.push(format!("has no authority for clients that lasts beyond {at}"));
    }
    faults.extend(used.flaws.iter().map(|flaw| format!("has unfit certificates: {flaw}")));
    let distrusts = |other: &&NodeView| {
        let theirs = other.status.as_ref().ok().and_then(|status| status.certificate.as_ref());
        theirs.is_some_and(|theirs| !theirs.authorities.contains(&used.issuer))
    };
    let others: Vec<&str> = all.iter().filter(distrusts).map(|other| other.info.name.as_str()).collect();
    if !others.is_empty() {
        faults
            .push(format!("has a certificate whose authority is not in {NODE_CA} of {}", others.join(", ")));
    }
    faults
}

/// The nodes that have to be asked. The topology also has those that were removed, and these may have been switched off.
fn present(views: &[NodeView]) -> impl Iterator<Item = &NodeView> {
    views.iter().filter(|view| view.status.is_ok() || !has_left(views, &view.info))
}

pub(super) async fn check(args: CheckArgs) -> Result<(), Failure> {
    let without = match &args.without {
        Some(file) => {
            let found = certificates_in(files::read(file)?.as_bytes());
            let found = found.map_err(|why| Failure::input(format!("{}: {why}", file.display())))?;
            Some(hex(&tercet_proto::canonical::sha256(&found[0])))
        }
        None => None,
    };
    let views = gather(&args.endpoint.connect()?).await?;
    let mut faults = Vec::new();
    for view in present(&views) {
        let own = faults_of(view, &views, now_s() + i64::from(args.days) * 86_400, without.as_deref());
        if own.is_empty() {
            print(&format!("{} ok", view.info.name))?;
        }
        faults.extend(own.iter().map(|fault| format!("{} {fault}", view.info.name)));
    }
    if faults.is_empty() { Ok(()) } else { Err(Failure::new(Exit::Verification, faults.join("; "))) }
}

/// Lets the nodes use their new files, and says which certificate each of them uses now.
pub(super) async fn reload(args: ReloadArgs) -> Result<(), Failure> {
    let client = args.endpoint.connect()?;
    let views = gather(&client).await?;
    if let Some(unknown) = args.nodes.iter().find(|name| views.iter().all(|view| view.info.name != **name)) {
        return Err(Failure::input(format!("the cluster has no node {unknown:?}; see `tercet status`")));
    }
    let mut faults = Vec::new();
    // A node that is named must answer, even if it has left.
    let asked: Vec<_> = if args.nodes.is_empty() {
        present(&views).collect()
    } else {
        views.iter().filter(|view| args.nodes.contains(&view.info.name)).collect()
    };
    for node in asked.into_iter().map(|view| &view.info) {
        match client.reload_certificates(&client.endpoint_of(node)).await {
            Ok(used) if used.fault.is_empty() => {
                print(&format!(
                    "{}: serial {}, valid until {}",
                    node.name,
                    used.serial,
                    date(used.expires_at_s)
                ))?;
            }
            Ok(used) => faults.push(format!("{} does not use its new files: {}", node.name, used.fault)),
            Err(error) => faults.push(format!("{}: {error}", node.name)),
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(Failure::failed(faults.join("; "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: once a node had been removed and switched off, the check failed for ever. So no authority could be replaced.
    #[test]
    fn a_node_that_has_left_needs_no_certificate() {
        let view = |id: u64, status| NodeView {
            info: v1::NodeInfo { id, name: format!("n{id}"), ..Default::default() },
            status,
        };
        let lost = || Err("no answer".to_owned());
        let group = v1::GroupStatus { role: "leader".into(), voter_ids: vec![1, 2], ..Default::default() };
        let leads = v1::NodeStatus { groups: vec![group], ..Default::default() };
        let names = |views: &[NodeView]| -> Vec<u64> { present(views).map(|view| view.info.id).collect() };
        assert_eq!(names(&[view(1, Ok(leads)), view(2, lost()), view(3, lost())]), [1, 2]);
        assert_eq!(
            names(&[view(2, lost()), view(3, lost())]),
            [2, 3],
            "without a leader nobody knows who has left"
        );
    }

    /// A node is ok only if it answers, uses its files, and everybody accepts it for as long as was asked.
    #[test]
    fn every_reason_to_replace_a_certificate_is_named() {
        let sound = v1::Certificate {
            expires_at_s: 100,
            issuer: "new".into(),
            authorities: vec!["new".into(), "old".into()],
            ..Default::default()
        };
        let view = |name: &str, certificate| NodeView {
            info: v1::NodeInfo { name: name.into(), ..Default::default() },
            status: Ok(v1::NodeStatus { certificate, ..Default::default() }),
        };
        let with = |change: fn(&mut v1::Certificate)| {
            let mut certificate = sound.clone();
            change(&mut certificate);
            view("a1", Some(certificate))
        };
        let rows = [
            (with(|_| {}), ""),
            (with(|used| used.expires_at_s = 99), "expires at"),
            (with(|used| used.client_authority_expires_at_s = 99), "no authority for clients"),
            (with(|used| used.fault = "garbage".into()), "does not use its new files: garbage"),
            (with(|used| used.flaws = vec!["no host".into()]), "unfit certificates: no host"),
            (with(|used| used.issuer = "old".into()), "of that authority"),
            (with(|used| used.issuer = "newer".into()), "not in node-ca.pem of b1"),
            (view("a1", None), "without TLS"),
            (NodeView { status: Err("refused".into()), ..view("a1", None) }, "does not answer"),
        ];
        for (own, said) in rows {
            let faults = faults_of(&own, &[view("b1", Some(sound.clone()))], 100, Some("old"));
            assert_eq!(faults.len(), usize::from(!said.is_empty()), "{said}: {faults:?}");
            assert!(faults.concat().contains(said), "{said}: {faults:?}");
        }
    }
}
