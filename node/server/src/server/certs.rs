//! Keeps a node's certificates current: new files are used soon after they were put there, or at once after SIGHUP.

use std::sync::Arc;
use std::time::Duration;

use tercet_proto::tls::Certs;
use tercet_proto::topology;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::node::Node;

/// How often the files are looked at.
const LOOK: Duration = Duration::from_secs(10);

/// Tells the certificates whose they are, and logs which clients cannot use them.
pub(super) fn serve_as(certs: &Certs, node: &topology::Node) {
    certs.serve_as(node);
    for flaw in certs.flaws() {
        tracing::error!(
            "node {}: the certificates in {} are unfit: {flaw}",
            node.name,
            certs.dir().display()
        );
    }
}

/// Looks after the certificates until the node stops.
pub(super) fn keep(tasks: &mut JoinSet<()>, node: &Arc<Node>) {
    let Some(certs) = node.identity.certs().cloned() else { return };
    let (node, mut stopping) = (node.clone(), node.stopping.clone());
    tasks.spawn(async move {
        let mut hangup = match signal(SignalKind::hangup()) {
            Ok(hangup) => Some(hangup),
            Err(error) => {
                tracing::warn!(%error, "SIGHUP cannot be caught");
                None
            }
        };
        let mut told = None;
        loop {
            let asked = async {
                match &mut hangup {
                    Some(hangup) => drop(hangup.recv().await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // The sender lives as long as the node.
                _ = stopping.wait_for(|stop| *stop) => return,
                () = sleep(LOOK) => {}
                () = asked => {}
            }
            look(&node, &certs, &mut told).await;
        }
    });
}

/// Uses new files if there are any. A fault is reported once.
async fn look(node: &Node, certs: &Arc<Certs>, told: &mut Option<String>) {
    let reading = certs.clone();
    // Files may be anywhere, also where they are slow.
    let Ok(looked) = tokio::task::spawn_blocking(move || reading.reload()).await else { return };
    match looked {
        Ok(false) => {}
        Ok(true) => {
            let subject = &certs.current().subject;
            let what = format!("node {}: new certificates are in use, serial {}", node.name, subject.serial);
            node.event(0, "certificates", what);
            *told = None;
        }
        Err(error) if told.as_ref() != Some(&error.to_string()) => {
            let what = format!("node {}: its new certificates are not used: {error}", node.name);
            tracing::error!("{what}");
            node.event(0, "certificates", what);
            *told = Some(error.to_string());
        }
        Err(_) => {}
    }
}
