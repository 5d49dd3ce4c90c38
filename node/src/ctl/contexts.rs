//! Named contexts: the configuration file, and which context a command uses.
//!
//! Invariant: a command that is told its endpoints uses no context unless it names one, and does not read the file. So a context never lends its
//! certificates or its journal to another cluster.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tercet_base::input;
use tercet_cli::exit::Failure;
use toml::Spanned;

/// The environment's variables. One that is empty counts as not set.
#[derive(Clone, Copy)]
pub(super) struct Environment<'e>(pub(super) &'e dyn Fn(&str) -> Option<OsString>);

impl Environment<'_> {
    pub(super) const OF_PROCESS: Environment<'static> = Environment(&|name| std::env::var_os(name));

    pub(super) fn get(self, name: &str) -> Option<OsString> {
        self.0(name).filter(|value| !value.is_empty())
    }
}

/// How to reach one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Context {
    pub(super) endpoints: Vec<String>,
    pub(super) certs: Option<PathBuf>,
    pub(super) journal: Option<String>,
    pub(super) timeout: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    current: Option<Spanned<String>>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

/// The configuration file. Changes keep what people have written around them.
#[derive(Debug)]
pub(super) struct Config {
    pub(super) path: PathBuf,
    text: String,
    content: Content,
}

impl Config {
    /// Where the file is. None: the user has no home.
    pub(super) fn path(environment: Environment<'_>) -> Option<PathBuf> {
        environment.get("TERCET_CONFIG").map(PathBuf::from).or_else(|| {
            let in_home = || Some(Path::new(&environment.get("HOME")?).join(".config"));
            Some(
                environment
                    .get("XDG_CONFIG_HOME")
                    .map(PathBuf::from)
                    .or_else(in_home)?
                    .join("tercet/config.toml"),
            )
        })
    }

    /// Reads the file. None: there is none.
    pub(super) fn read(path: &Path) -> Result<Option<Self>, Failure> {
        match input::read_text(path, input::SMALL) {
            Ok(text) => Self::parse(path, text).map(Some),
            // The home of another user, as after `sudo -E`, may be closed: then nothing says that there is a file.
            Err(error) if error.kind() == io::ErrorKind::NotFound || !path.exists() => Ok(None),
            Err(error) => Err(Failure::input(format!("{}: {error}", path.display()))),
        }
    }

    pub(super) fn parse(path: &Path, text: String) -> Result<Self, Failure> {
        let wrong = |why: &str| Failure::input(format!("{}: {}", path.display(), why.trim_end()));
        let text = text.strip_prefix('\u{feff}').map(str::to_owned).unwrap_or(text);
        let content: Content = toml::from_str(&text).map_err(|error| wrong(&error.to_string()))?;
        if let Some((name, _)) = content.contexts.iter().find(|(_, context)| context.endpoints.is_empty()) {
            return Err(wrong(&format!("the context {name:?} has no endpoints")));
        }
        Ok(Self { path: path.to_owned(), text, content })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn current(&self) -> Option<&str> {
        self.content.current.as_ref().map(|name| name.get_ref().as_str()).filter(|name| !name.is_empty())
    }

    pub(super) const fn contexts(&self) -> &BTreeMap<String, Context> {
        &self.content.contexts
    }

    /// A context, with the path of its certificates taken from the home or from the file's folder.
    pub(super) fn context(&self, name: &str, environment: Environment<'_>) -> Result<Context, Failure> {
        let mut context = self.contexts().get(name).cloned().ok_or_else(|| {
            let known: Vec<&String> = self.contexts().keys().collect();
            Failure::input(format!("{} has no context {name:?}, only {known:?}", self.path.display()))
        })?;
        context.certs = context.certs.map(|certs| match (certs.strip_prefix("~"), environment.get("HOME")) {
            (Ok(rest), Some(home)) => Path::new(&home).join(rest),
            _ => self.path.parent().unwrap_or(Path::new("")).join(certs),
        });
        Ok(context)
    }

    /// The file with another current context. An empty name is none.
    pub(super) fn with_current(&self, name: &str) -> Result<Self, Failure> {
        let (mut text, value) = (self.text.clone(), toml::Value::from(name).to_string());
        match &self.content.current {
            Some(former) => text.replace_range(former.span(), &value),
            None => text.insert_str(0, &format!("current = {value}\n")),
        }
        Self::parse(&self.path, text)
    }

    /// The file with one more context.
    pub(super) fn with_context(&self, name: &str, context: &Context) -> Result<Self, Failure> {
        let table = BTreeMap::from([("contexts", BTreeMap::from([(name, context)]))]);
        let added = toml::to_string(&table).map_err(|error| Failure::input(error.to_string()))?;
        let former = self.text.trim_end();
        Self::parse(&self.path, if former.is_empty() { added } else { format!("{former}\n\n{added}") })
    }
}

/// The context of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chosen {
    pub(super) name: String,
    pub(super) context: Context,
    /// Whether `--context` has named it. Then it goes before the variables.
    pub(super) is_by_flag: bool,
}

/// Chooses the context of a command with this `--context`, which has `--endpoint` or not.
pub(super) fn choose(
    by_flag: Option<OsString>,
    has_endpoint_flag: bool,
    environment: Environment<'_>,
) -> Result<Option<Chosen>, Failure> {
    let is_by_flag = by_flag.is_some();
    let named = by_flag.or_else(|| environment.get("TERCET_CONTEXT"));
    let has_endpoint_variable = environment.get("TERCET_ENDPOINT").is_some();
    if named.is_none() && (has_endpoint_flag || has_endpoint_variable) {
        return Ok(None);
    }
    if !is_by_flag && !has_endpoint_flag && has_endpoint_variable {
        return Err(Failure::input(
            "TERCET_CONTEXT and TERCET_ENDPOINT both name a cluster: unset one, or choose with --context or --endpoint",
        ));
    }
    let named = named.map(|name| name.to_string_lossy().into_owned());
    let path = Config::path(environment);
    let Some(config) = path.as_deref().map(Config::read).transpose()?.flatten() else {
        if named.is_none() && environment.get("TERCET_CONFIG").is_none() {
            return Ok(None);
        }
        let file =
            path.map_or_else(|| "the configuration file".to_owned(), |path| path.display().to_string());
        return Err(Failure::input(format!("{file} does not exist: `tercet context add` writes it")));
    };
    let Some(name) = named.or_else(|| config.current().map(str::to_owned)) else { return Ok(None) };
    Ok(Some(Chosen { context: config.context(&name, environment)?, name, is_by_flag }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<Config, Failure> {
        Config::parse(Path::new("/etc/t/config.toml"), text.to_owned())
    }

    #[test]
    fn changes_keep_the_comments_of_a_file_as_windows_saves_it() {
        let config =
            parsed("\u{feff}# 生产\r\ncurrent = 'a' # mine\r\n[contexts.a]\r\nendpoints = ['a:1']").unwrap();
        let added =
            Context { endpoints: vec!["b:1".into()], certs: None, journal: Some("j".into()), timeout: None };
        let changed = config.with_context("b \"2\"", &added).unwrap().with_current("b \"2\"").unwrap();
        assert_eq!(changed.current(), Some("b \"2\""));
        assert_eq!(changed.contexts()["b \"2\""], added);
        assert!(
            changed.text().starts_with("# 生产") && changed.text().contains("# mine"),
            "{}",
            changed.text()
        );
        assert_eq!(changed.with_current("").unwrap().current(), None);
    }

    #[test]
    fn a_mistyped_file_is_refused_with_its_fault() {
        for (text, why) in [
            ("[contexts.a]\nendpoints = ['a:1']\ncert = 'x'", "unknown field `cert`"),
            ("[contexts.a]\nendpoints = []", "no endpoints"),
            ("[context.a]\nendpoints = ['a:1']", "line 1"),
        ] {
            let said = parsed(text).unwrap_err().to_string();
            assert!(said.contains(why) && said.contains("config.toml"), "{said}");
        }
    }

    #[test]
    fn certificates_are_found_from_the_file_and_not_from_the_working_directory() {
        for (written, meant) in [("li", "/etc/t/li"), ("~/li", "/home/li/li"), ("/c/li", "/c/li")] {
            let config = parsed(&format!("[contexts.a]\nendpoints = ['a:1']\ncerts = '{written}'")).unwrap();
            let context = config.context("a", Environment(&|_| Some("/home/li".into()))).unwrap();
            assert_eq!(context.certs, Some(meant.into()));
        }
    }
}
