//! `tercet context`: lists, adds and chooses the contexts of the configuration file.

use std::fs::File;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_base::durable::{self, Access};
use tercet_cli::exit::Failure;
use tercet_cli::output::{Column, Notice, notice, notify, print, printable, table};

use super::contexts::{Config, Context, Environment};

/// Subcommands of `tercet context`.
#[derive(Debug, Subcommand)]
pub(super) enum ContextCommand {
    /// Lists the contexts, and marks the current one
    List(ListArgs),
    /// Gives a name to a cluster's endpoints, with certificates and a journal
    Add(AddArgs),
    /// Chooses the context of commands that name neither a context nor an endpoint
    Use(UseArgs),
}

/// Arguments of `tercet context list`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet context list

The file is $TERCET_CONFIG, or else tercet/config.toml in $XDG_CONFIG_HOME or ~/.config.")]
pub(super) struct ListArgs {
    /// Prints one JSON object a line
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet context add`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet context add prod --endpoint a1:7201,b1:7201,c1:7201 --certs certs/li.wei --journal interbank

To change or remove a context, edit the file.")]
pub(super) struct AddArgs {
    /// The context's name
    #[arg(value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// A node's client address; may be given several times or separated by commas
    #[arg(long = "endpoint", value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// The directory with this client's certificates
    #[arg(long, value_name = "DIR")]
    certs: Option<PathBuf>,
    /// The journal of commands that need one and name none
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    /// How long a request may take, such as 5s
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| tercet_cli::parse_timeout(text).map(|_| text.to_owned()))]
    timeout: Option<String>,
}

/// Arguments of `tercet context use`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet context use prod
  tercet context use --none")]
pub(super) struct UseArgs {
    /// The context
    #[arg(value_name = "NAME", required_unless_present = "none")]
    name: Option<String>,
    /// Lets no context be the current one
    #[arg(long, conflicts_with = "name")]
    none: bool,
}

/// Carries out a subcommand.
pub(super) fn context(command: ContextCommand) -> Result<(), Failure> {
    let path = Config::path(Environment::OF_PROCESS);
    let path =
        path.ok_or_else(|| Failure::input("neither HOME nor TERCET_CONFIG says where the contexts are"))?;
    let _lock = if matches!(command, ContextCommand::List(_)) { None } else { Some(lock_folder(&path)?) };
    let config = Config::read(&path)?.map_or_else(|| Config::parse(&path, String::new()), Ok)?;
    match command {
        ContextCommand::List(args) => list(&config, args.json),
        ContextCommand::Add(args) => add(&config, args),
        ContextCommand::Use(args) => choose(&config, args.name.as_deref()),
    }
}

fn list(config: &Config, is_json: bool) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for (name, Context { endpoints, certs, journal, timeout }) in config.contexts() {
        let is_current = config.current() == Some(name);
        if is_json {
            let line = json!({
                "name": name, "current": is_current, "endpoints": endpoints, "certs": certs, "journal": journal, "timeout": timeout,
            });
            print(&line.to_string())?;
        } else {
            let certs = certs.as_ref().map(|dir| dir.display().to_string()).unwrap_or_default();
            let mark = if is_current { "*" } else { "" }.to_owned();
            rows.push(vec![
                mark,
                name.clone(),
                endpoints.join(","),
                certs,
                journal.clone().unwrap_or_default(),
            ]);
        }
    }
    if config.contexts().is_empty() && !is_json {
        notice(&format!("tercet: {} has no context: `tercet context add` makes one", config.path.display()));
    }
    if rows.is_empty() {
        return Ok(());
    }
    print(&table(&["", "context", "endpoints", "certs", "journal"].map(Column::Text), &rows))
}

fn add(config: &Config, args: AddArgs) -> Result<(), Failure> {
    let AddArgs { name, endpoints, certs, journal, timeout } = args;
    let certs = certs.map(std::path::absolute).transpose();
    let certs = certs.map_err(|error| Failure::input(format!("--certs: {error}")))?;
    let context = Context { endpoints, certs, journal, timeout };
    let file = config.path.display();
    match config.contexts().get(&name) {
        Some(known) if *known == context => {}
        Some(_) => {
            return Err(Failure::input(format!("{file} has another context {name:?}: change it there")));
        }
        None => save(&config.with_context(&name, &context)?)?,
    }
    print(&format!("{file} has the context {}", printable(&name)))
}

fn choose(config: &Config, name: Option<&str>) -> Result<(), Failure> {
    let environment = Environment::OF_PROCESS;
    if let Some(name) = name {
        config.context(name, environment)?;
    }
    save(&config.with_current(name.unwrap_or_default())?)?;
    for variable in
        ["TERCET_CONTEXT", "TERCET_ENDPOINT"].iter().filter(|name| environment.get(name).is_some())
    {
        notify(Notice::Context, &format!("{variable} is set, and goes before the current context"));
    }
    print(&name.map_or_else(
        || "no context is current".to_owned(),
        |name| format!("the current context is {}", printable(name)),
    ))
}

/// Makes the file's folder, and keeps other changes waiting. The file itself is replaced, so it cannot carry a lock.
fn lock_folder(path: &Path) -> Result<File, Failure> {
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let opened = durable::make_dirs(folder, Access::Open).and_then(|()| File::open(folder));
    let opened = opened.map_err(|error| Failure::failed(format!("{}: {error}", folder.display())))?;
    // NFS locks no folder, and a home there must still work.
    if let Err(error) = opened.lock() {
        notify(Notice::Context, &format!("{} cannot be locked: {error}", folder.display()));
    }
    Ok(opened)
}

fn save(config: &Config) -> Result<(), Failure> {
    durable::write_as(&config.path, Access::Open, config.text().as_bytes())
        .map_err(|error| Failure::failed(format!("{}: {error}", config.path.display())))
}
