//! How a running cluster is named: by its endpoints, or by a context of the `tercet` command.
//!
//! Invariant: only a flag names a cluster. The current context and `TERCET_ENDPOINT` are never used, because a benchmark that was meant for
//! nodes of its own would then append to a ledger that keeps everything.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Args};
use serde::Deserialize;
use tercet_base::input;
use tercet_proto::client::ClientOptions;
use tercet_proto::tls::Certs;

use crate::WrongUsage;

/// Arguments that name a running cluster.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("running").args(["endpoints", "context"]).multiple(true)))]
pub(crate) struct ConnectArgs {
    /// Measure the cluster with these client addresses, and start nothing. What is appended stays in its ledger for ever
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    endpoints: Vec<String>,
    /// The directory with this client's certificates for --endpoints; with them only TLS is spoken [env: TERCET_CERTS]
    #[arg(long, value_name = "DIR", requires = "running")]
    certs: Option<PathBuf>,
    /// Take endpoints and certificates from this context of `tercet context`
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

/// What a benchmark uses of a context. Its journal is never used.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
struct Context {
    endpoints: Vec<String>,
    certs: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Config {
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

impl ConnectArgs {
    /// Whether a cluster is named.
    pub(crate) fn is_given(&self) -> bool {
        !self.endpoints.is_empty() || self.context.is_some()
    }

    /// The endpoints, and the options of a client for them.
    pub(crate) fn resolve(&self) -> Result<(Vec<String>, ClientOptions)> {
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        let Context { endpoints, certs } = self.chosen(variable).context(WrongUsage)?;
        let certs = certs.map(|dir| Certs::open(&dir).context("--certs")).transpose()?;
        Ok((endpoints, ClientOptions { certs, ..ClientOptions::default() }))
    }

    /// Flags go before the context, as docs/reference/configuration.md#connect says of `tercet`.
    fn chosen(&self, variable: impl Fn(&str) -> Option<OsString>) -> Result<Context> {
        let below = match &self.context {
            Some(name) => read_context(name, &variable).context("--context")?,
            // Not by clap: a variable of the environment would count as given, and be refused without --endpoints.
            None => Context { endpoints: Vec::new(), certs: variable("TERCET_CERTS").map(PathBuf::from) },
        };
        Ok(Context {
            endpoints: if self.endpoints.is_empty() { below.endpoints } else { self.endpoints.clone() },
            certs: self.certs.clone().or(below.certs),
        })
    }
}

fn read_context(name: &str, variable: impl Fn(&str) -> Option<OsString>) -> Result<Context> {
    let path = |name| variable(name).map(PathBuf::from);
    let folder = path("XDG_CONFIG_HOME").or_else(|| Some(path("HOME")?.join(".config")));
    let file = path("TERCET_CONFIG").or_else(|| Some(folder?.join("tercet/config.toml")));
    let file = file.context("neither HOME nor TERCET_CONFIG says where the contexts are")?;
    let bytes = input::read_unmarked(&file, input::SMALL).with_context(|| file.display().to_string())?;
    let mut config: Config = toml::from_slice(&bytes).with_context(|| file.display().to_string())?;
    let context = config.contexts.remove(name);
    let context = context.with_context(|| format!("{} has no context {name:?}", file.display()))?;
    let certs = context.certs.map(|certs| match (certs.strip_prefix("~"), path("HOME")) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => file.parent().unwrap_or(Path::new("")).join(certs),
    });
    Ok(Context { certs, ..context })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_go_before_a_context_and_only_a_named_context_counts() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.toml");
        let text = "current = 'prod'\n[contexts.prod]\nendpoints = ['p:1']\ncerts = '~/li'\njournal = 'real'\n\
                    [contexts.near]\nendpoints = ['n:1']\ncerts = 'li'\n[contexts.plain]\nendpoints = ['t:1']";
        std::fs::write(&file, text).unwrap();
        let variable = |name: &str| match name {
            "TERCET_CONFIG" => Some(file.clone().into_os_string()),
            "TERCET_CERTS" => Some("/variable".into()),
            "HOME" => Some("/home".into()),
            _ => None,
        };
        let chosen = |endpoint: Option<&str>, certs: Option<&str>, context: Option<&str>| {
            let endpoints = endpoint.into_iter().map(str::to_owned).collect();
            ConnectArgs { endpoints, certs: certs.map(PathBuf::from), context: context.map(str::to_owned) }
                .chosen(variable)
        };
        let rows = [
            (chosen(Some("e:1"), None, None), "e:1", Some("/variable".into())),
            (chosen(None, None, Some("prod")), "p:1", Some("/home/li".into())),
            (chosen(None, None, Some("near")), "n:1", Some(dir.path().join("li"))),
            (chosen(None, None, Some("plain")), "t:1", None),
            (chosen(Some("e:1"), Some("/flag"), Some("prod")), "e:1", Some("/flag".into())),
        ];
        for (found, endpoint, certs) in rows {
            assert_eq!(found.unwrap(), Context { endpoints: vec![endpoint.to_owned()], certs });
        }
        assert!(format!("{:#}", chosen(None, None, Some("prd")).unwrap_err()).contains("no context \"prd\""));
    }
}
