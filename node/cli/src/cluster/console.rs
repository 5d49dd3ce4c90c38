//! `tercet console`: serves the read-only web console until a signal.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use clap::Args;
use tercet_clearing::Notice;
use tercet_console::{Console, Options, Reports, StartError};
use tercet_proto::client::ClientOptions;
use tokio::signal::unix::{SignalKind, signal};

use crate::common::connect::EndpointArgs;
use crate::common::drills;
use crate::common::exit::Failure;
use crate::common::output::{notice, notify, print};

/// Any free port on loopback.
pub const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Arguments of `tercet console`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet console
  tercet console --endpoint a1:7201,b1:7201,c1:7201 --certs certs/me --reports reports
  tercet console --listen 127.0.0.1:7400

Prints the address to open, and serves until Ctrl-C. Keep the address to yourself: its random part is all that a browser on this machine
needs to read with your certificate. The console changes nothing, needs no quorum, and waits for nodes that do not answer.")]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Where it listens, on loopback only; port 0 is any free one
    #[arg(long, value_name = "IP:PORT", default_value_t = ANY_PORT)]
    listen: SocketAddr,
    /// The folder below which drills have written their reports
    #[arg(long, value_name = "DIR")]
    reports: Option<PathBuf>,
}

/// Starts a console. It serves until it is dropped.
///
/// # Errors
/// An address is wrong, the port is taken, or `reports` is no folder.
pub async fn start(
    listen: SocketAddr,
    endpoints: Vec<String>,
    client: ClientOptions,
    reports: Option<&Path>,
) -> Result<Console, Failure> {
    let reports = reports.map(reports_in).transpose()?;
    Console::start(Options { listen, endpoints, client, reports }).await.map_err(not_started)
}

/// Checks the arguments of a console that starts later. Its port is held until the result is dropped.
///
/// # Errors
/// As [`start`].
pub fn reserve(listen: SocketAddr, reports: Option<&Path>) -> Result<TcpListener, Failure> {
    reports.map(reports_in).transpose()?;
    if !listen.ip().is_loopback() {
        return Err(not_started(StartError::NotLoopback(listen)));
    }
    TcpListener::bind(listen).map_err(|error| not_started(StartError::Listen(listen, error)))
}

fn not_started(error: StartError) -> Failure {
    match error {
        StartError::NotLoopback(_) => Failure::input(format!("--listen: {error}")),
        StartError::Listen(..) => Failure::failed(error.to_string()),
        StartError::Endpoint(error) => error.into(),
    }
}

fn reports_in(dir: &Path) -> Result<Reports, Failure> {
    std::fs::read_dir(dir)
        .map_err(|error| Failure::input(format!("--reports: {}: {error}", dir.display())))?;
    Ok(Reports { dir: dir.to_owned(), summarise: drills::summarise, render: tercet_drills::files::render })
}

/// Serves until SIGINT or SIGTERM.
///
/// # Errors
/// As [`start`].
pub(crate) async fn console(args: ConsoleArgs) -> Result<(), Failure> {
    let catch =
        |kind| signal(kind).map_err(|error| Failure::failed(format!("cannot catch signals: {error}")));
    let (mut interrupt, mut terminate) = (catch(SignalKind::interrupt())?, catch(SignalKind::terminate())?);
    let (endpoints, client) = args.endpoint.endpoints_and_options()?;
    let console = start(args.listen, endpoints, client, args.reports.as_deref()).await?;
    if let Some(why) = console.unheard() {
        notify(Notice::Retrying, &format!("the cluster is not known yet, and is asked again: {why}"));
    }
    print(console.url())?;
    notice("tercet: the console serves this address until Ctrl-C");
    tokio::select! {
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::exit::Exit;

    #[tokio::test]
    async fn an_address_beyond_loopback_and_a_missing_folder_are_wrong_input() {
        let dir = tempfile::tempdir().unwrap();
        for (listen, reports) in
            [("0.0.0.0:0", dir.path().to_owned()), ("127.0.0.1:0", dir.path().join("none"))]
        {
            let started =
                start(listen.parse().unwrap(), Vec::new(), ClientOptions::default(), Some(&reports)).await;
            let failure = started.err().expect("refused");
            assert!(failure.exit == Exit::Input && failure.to_string().starts_with("--"), "{failure}");
        }
    }

    #[test]
    fn reports_have_the_colours_of_the_console() {
        let page = tercet_program::html::page("", "", &Default::default());
        let colours = page.split([';', '}']).filter(|part| part.starts_with("--"));
        assert!(colours.clone().count() > 8);
        for colour in colours {
            assert!(tercet_console::STYLE.contains(&format!("{};", colour.replace(':', ": "))), "{colour}");
        }
    }
}
