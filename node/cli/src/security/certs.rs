//! `tercet certs`: makes a cluster's certificates, and shows which ones are in use.
//!
//! | file | purpose |
//! |---|---|
//! | `inventory` | the certificates that the nodes use now |
//!
//! Invariants: a private key is never shown and never replaced by this command, except together with its certificate; nothing here
//! needs a running cluster, so one whose certificates have all expired comes back.

mod inventory;

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use tercet_base::input;
use tercet_clearing::Notice;
use tercet_proto::tls::issue::{Authorities, Request, Signed, Written, files, write_client, write_node};
use tercet_proto::tls::{KEY, Name, Who};
use tercet_proto::topology::Topology;

use self::inventory::{CheckArgs, ReloadArgs, ShowArgs};
use crate::common::exit::Failure;
use crate::common::output::{notice, notify};

/// `tercet certs VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Makes the two authorities of a new cluster, or new ones for an old cluster
    Init(InitArgs),
    /// Makes the keys and certificates of nodes
    Node(NodeArgs),
    /// Makes the key and the certificate of a program or a person
    Client(ClientArgs),
    /// Makes a key here, and a request for its certificate
    Csr(CsrArgs),
    /// Signs a certificate signing request
    Sign(SignArgs),
    /// Shows the certificates of directories, or those that the nodes use now
    Show(ShowArgs),
    /// Fails if a node's certificate has to be replaced
    Check(CheckArgs),
    /// Makes a node reload its certificates at once
    Reload(ReloadArgs),
}

/// Arguments of `tercet certs init`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs init --ca ca --cluster clearing
  tercet certs init --ca ca-2 --after ca

One authority signs the nodes' certificates, the other one those of clients. Whoever has their keys can be anybody: keep the directory
offline, and away from the nodes.")]
pub(crate) struct InitArgs {
    /// The authorities' directory; it is made
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// The cluster's name in its certificates
    #[arg(long, value_name = "NAME", default_value = "tercet")]
    cluster: String,
    /// The directory of the authorities that these will replace, for the same cluster
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    after: Option<PathBuf>,
    /// How long the authorities are valid
    #[arg(long, value_name = "TIME", default_value = "3650d")]
    valid: Valid,
}

/// Arguments of `tercet certs node`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs node --ca ca --topology topology.toml --out certs
  tercet certs node --ca ca --topology topology.toml --out certs a1 b1

Writes a directory for each node: `certs/a1` is for `tercet serve --node a1 --certs certs/a1`. To renew, run it again and copy the files: the
node takes them within ten seconds, without a restart.")]
pub(crate) struct NodeArgs {
    #[command(flatten)]
    signing: SigningArgs,
    /// The topology file, for the nodes' ids and addresses
    #[arg(long, value_name = "FILE")]
    topology: PathBuf,
    /// Where to write
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Only these nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

/// The authorities, and for how long they sign.
#[derive(Debug, Args)]
struct SigningArgs {
    /// The authorities' directory
    #[arg(long, value_name = "DIR")]
    ca: PathBuf,
    /// How long the certificate is valid; a node's 90d, others 30d if nothing is given
    #[arg(long, value_name = "TIME")]
    valid: Option<Valid>,
}

/// Arguments of `tercet certs client`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs client --ca ca --out certs/gateway-1 svc/gateway-1
  tercet certs client --ca ca --out certs/li.wei human/li.wei

For `--certs` or TERCET_CERTS. Clients in other languages take the same files: cert.pem and key.pem are theirs, node-ca.pem is whom they
trust.")]
pub(crate) struct ClientArgs {
    #[command(flatten)]
    signing: SigningArgs,
    /// Where to write
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Who it is: svc/NAME for a program, human/NAME for a person
    #[arg(value_name = "WHO")]
    who: Who,
}

/// Arguments of `tercet certs csr`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs csr --out certs --cluster clearing-0a1b2c3d node/1 --address 10.1.0.1 --address a1.bank.example
  tercet certs sign --ca ca certs/request.pem > cert.pem

The key stays where it was made. `tercet certs show ca` says the cluster's full name.")]
pub(crate) struct CsrArgs {
    /// Where to write the key and the request
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// The cluster's full name, as its authorities have it
    #[arg(long, value_name = "NAME")]
    cluster: String,
    /// A host name or IP address at which clients reach a node; may be given several times
    #[arg(long = "address", value_name = "HOST")]
    addresses: Vec<String>,
    /// Who it is: node/ID, svc/NAME or human/NAME
    #[arg(value_name = "WHO")]
    who: Who,
}

/// Arguments of `tercet certs sign`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certs sign --ca ca request.pem > cert.pem

Takes the requests of `tercet certs csr`, openssl and keytool, in PEM or DER. A request needs one URI name, spiffe://CLUSTER/WHO, and a node's
also its hosts. Says on standard error whom the request is for: read it before the certificate leaves your hands.")]
pub(crate) struct SignArgs {
    #[command(flatten)]
    signing: SigningArgs,
    /// The request
    #[arg(value_name = "FILE")]
    request: PathBuf,
}

/// A span of time: `90d`, `12h` or `3m`.
#[derive(Debug, Clone, Copy)]
struct Valid(Duration);

impl FromStr for Valid {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let valid = tercet_base::duration::parse(text).ok().filter(|valid| valid.as_secs() >= 60);
        valid
            .map(Self)
            .ok_or_else(|| format!("{text:?} is not a number and d, h or m (minutes), or is below a minute"))
    }
}

/// A node's certificate is valid for this long.
const NODE_VALID: Duration = Duration::from_secs(90 * 86_400);
/// Any other one for this long.
const CLIENT_VALID: Duration = Duration::from_secs(30 * 86_400);

impl SigningArgs {
    fn valid(&self, who: &Who) -> Duration {
        let usual = if matches!(who, Who::Node(_)) { NODE_VALID } else { CLIENT_VALID };
        self.valid.map_or(usual, |Valid(valid)| valid)
    }
}

/// Runs one of the verbs.
///
/// # Errors
/// A file cannot be read or written, or an argument does not fit.
pub(crate) async fn certs(command: CertsCommand) -> Result<(), Failure> {
    match command {
        CertsCommand::Init(args) => {
            let authorities = match &args.after {
                Some(former) => Authorities::make_after(former, args.valid.0)?,
                None => Authorities::make(&args.cluster, args.valid.0)?,
            };
            authorities.write(&args.ca)?;
            notice(&format!("{}: the authorities of {}", args.ca.display(), authorities.domain()));
            Ok(())
        }
        CertsCommand::Node(args) => node(&args),
        CertsCommand::Client(args) => {
            if matches!(args.who, Who::Node(_)) {
                return Err(Failure::input("a node's certificate is made by `tercet certs node`"));
            }
            let authorities = Authorities::read(&args.signing.ca)?;
            let valid = args.signing.valid(&args.who);
            tell(&args.out, &write_client(&authorities, &args.out, args.who, valid)?);
            Ok(())
        }
        CertsCommand::Csr(args) => csr(args),
        CertsCommand::Sign(args) => sign(&args),
        CertsCommand::Show(args) => inventory::show(args).await,
        CertsCommand::Check(args) => inventory::check(args).await,
        CertsCommand::Reload(args) => inventory::reload(args).await,
    }
}

fn node(args: &NodeArgs) -> Result<(), Failure> {
    let (authorities, topology) = (Authorities::read(&args.signing.ca)?, Topology::load(&args.topology)?);
    if let Some(unknown) = args.nodes.iter().find(|name| topology.node(name).is_none()) {
        return Err(Failure::input(format!("the topology has no node {unknown:?}")));
    }
    let wanted =
        topology.nodes.iter().filter(|node| args.nodes.is_empty() || args.nodes.contains(&node.name));
    for node in wanted {
        let valid = args.signing.valid(&Who::Node(node.id));
        tell(&args.out.join(&node.name), &write_node(&authorities, &args.out.join(&node.name), node, valid)?);
    }
    Ok(())
}

fn tell(dir: &Path, Written { name, until }: &Written) {
    notice(&format!("{}: {name}, valid until {until}", dir.display()));
}

fn csr(args: CsrArgs) -> Result<(), Failure> {
    let name = Name { domain: args.cluster, who: args.who };
    let name: Name = name.to_string().parse().map_err(Failure::input)?;
    let request = Request::new(name, args.addresses)?;
    files::make_dir(&args.out)?;
    files::write_new_secret(&args.out.join(KEY), &request.key_pem())?;
    let path = args.out.join("request.pem");
    files::replace(&path, &request.pem()?)?;
    notice(&format!("{}: the request of {}", path.display(), request.name()));
    Ok(())
}

fn sign(args: &SignArgs) -> Result<(), Failure> {
    let authorities = Authorities::read(&args.signing.ca)?;
    let file = input::read(&args.request, input::SMALL)
        .map_err(|error| Failure::input(format!("{}: {error}", args.request.display())))?;
    let Signed { pem, name, hosts, until, flaw, .. } =
        authorities.sign_file(&file, |who| args.signing.valid(who))?;
    let at = if hosts.is_empty() { String::new() } else { format!(" at {}", hosts.join(", ")) };
    notice(&format!("signed for {name}{at}, valid until {until}"));
    if hosts.is_empty() && matches!(name.who, Who::Node(_)) {
        notify(Notice::Unreachable, "it names no host, so clients that check the node's address refuse it");
    }
    if let Some(flaw) = flaw {
        notify(Notice::Unreachable, &flaw.to_string());
    }
    crate::common::output::print(pem.trim_end())
}

#[cfg(test)]
mod tests;
