//! Lets a verb tidy up before a signal ends it.

use tokio::signal::unix::{SignalKind, signal};

/// Completes when an operator ends this process.
pub(crate) async fn interrupted() -> String {
    let mut ended = signal(SignalKind::terminate()).ok();
    let terminated = async {
        match &mut ended {
            Some(ended) => ended.recv().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminated => {}
    }
    "it was interrupted".into()
}
