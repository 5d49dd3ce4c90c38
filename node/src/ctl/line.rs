//! Reads the command line: takes connection flags from before the subcommand, and fills in what a context or `TERCET_JOURNAL` says.
//!
//! Invariants: a flag goes before anything that is filled in; a journal is filled in only where the command would otherwise lack one, so it never
//! filters; `serve` takes nothing from a context.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command};
use tercet_cli::exit::Failure;

use super::contexts::{self, Chosen, Environment};
use super::help::with_tip;

/// The flags that may stand before the subcommand, each with its value's name and its help there.
const LEADING: [(&str, &str, &str); 5] = [
    (
        "endpoint",
        "HOST:PORT",
        "A node's client address; like the next four, it may also follow the subcommand",
    ),
    ("certs", "DIR", "The directory with this client's certificates"),
    ("timeout", "DURATION", "How long a request may take, such as 5s"),
    ("context", "NAME", CONTEXT_HELP),
    ("journal", "NAME", "The journal, for subcommands that work on one"),
];
const CONTEXT_HELP: &str = "The context that names the cluster: see `tercet context` [env: TERCET_CONTEXT=]";

/// The subcommands that change nothing in a cluster, and write no file. All others say which context they use.
const READ_ONLY: &str = "health,status,console,journal list,journal show,read,tail,balance,account list,account show,hold list,hold show,session list,\
    day show,positions,reconcile,find,entry,access show,audit export,audit verify,audit anchor,certs show,certs check,member list,level show,\
    journal check,policy show,certificate show,certificate verify,drill check,drill verify,verify,archive show,backup verify,recovery status";

/// Why a command line is not taken.
#[derive(Debug)]
pub(super) enum Refused {
    /// clap's objection, or the help that was asked for.
    Usage(clap::Error),
    /// The context cannot be used.
    Context(Failure),
}

/// A command line that was taken.
#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) matches: ArgMatches,
    /// The context that the command has to tell of, with the endpoints in force.
    pub(super) used: Option<Chosen>,
}

fn flag<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|arg| arg.get_long() == Some(name))
}

/// Whether a context can give a subcommand its endpoints or its certificates.
fn takes_context(command: &Command) -> bool {
    !["serve", "init"].contains(&command.get_name())
        && flag(command, "certs").is_some_and(|certs| certs.get_env().is_some())
}

/// Adds the flags and the help that come from here.
pub(super) fn with_flags(command: Command) -> Command {
    fn to_leaves(mut command: Command) -> Command {
        if takes_context(&command) {
            command = command.arg(Arg::new("context").long("context").value_name("NAME").help(CONTEXT_HELP));
            command = command.mut_args(|arg| match (arg.get_long(), arg.get_help()) {
                (Some("journal"), Some(help)) => {
                    let help = format!("{help} [env: TERCET_JOURNAL=]");
                    arg.help(help)
                }
                _ => arg,
            });
        }
        command.mut_subcommands(to_leaves)
    }
    let leading = LEADING.map(|(name, value, help)| {
        Arg::new(name).long(name).value_name(value).help(help).action(ArgAction::Append)
    });
    command.mut_subcommands(to_leaves).args(leading)
}

/// The value of a word that is `--name=value`, or an empty option for `--name`. None: it is something else.
fn as_flag<'w>(word: &'w OsStr, name: &str) -> Option<Option<&'w OsStr>> {
    match word.as_bytes().strip_prefix(b"--")?.strip_prefix(name.as_bytes())? {
        [] => Some(None),
        [b'=', value @ ..] => Some(Some(OsStr::from_bytes(value))),
        _ => None,
    }
}

/// A command line, with all its flags behind the subcommand.
#[derive(Debug)]
pub(super) struct Line {
    program: OsString,
    /// The subcommand, such as `backup run`. Empty: the words name none, and clap will say so.
    pub(super) path: Vec<String>,
    rest: Vec<OsString>,
}

impl Line {
    /// Sorts the words. A connection flag before the subcommand is left out if that has no such flag or is given its own, so that
    /// `alias t='tercet --endpoint a1:7201'` serves for all.
    pub(super) fn new(root: &Command, words: &[OsString]) -> Self {
        let (program, words) =
            words.split_first().map_or_else(Default::default, |(first, rest)| (first.clone(), rest));
        let unsorted = || Self { program: program.clone(), path: Vec::new(), rest: words.to_vec() };
        let (mut command, mut path, mut leading, mut next) = (root, Vec::new(), Vec::new(), words.iter());
        while command.has_subcommands() {
            let Some(word) = next.next() else { return unsorted() };
            if let Some((name, value)) =
                LEADING.iter().find_map(|(name, ..)| Some((*name, as_flag(word, name)?)))
            {
                let following = || {
                    next.next().map(OsString::as_os_str).filter(|value| !value.as_bytes().starts_with(b"--"))
                };
                let Some(value) = value.or_else(following) else { return unsorted() };
                leading.push((name, value));
            } else if let Some(subcommand) = command.find_subcommand(word) {
                command = subcommand;
                path.push(command.get_name().to_owned());
            } else {
                return unsorted();
            }
        }
        let mut line = Self { program, path, rest: next.cloned().collect() };
        leading.retain(|(name, _)| {
            line.value(name).is_none() && (*name == "journal" || flag(command, name).is_some())
        });
        leading.iter().rev().for_each(|(name, value)| line.add(name, value));
        line
    }

    /// The first value that the line gives a flag.
    fn value(&self, name: &str) -> Option<OsString> {
        let mut words = self.rest.iter().take_while(|word| *word != "--");
        let value = words.find_map(|word| as_flag(word, name))?;
        Some(value.or_else(|| words.next().map(OsString::as_os_str)).unwrap_or_default().to_owned())
    }

    fn add(&mut self, name: &str, value: impl AsRef<OsStr>) {
        let mut word = OsString::from(format!("--{name}="));
        word.push(value);
        self.rest.insert(0, word);
    }

    /// Parses the line as it stands.
    pub(super) fn matches(&self, root: &mut Command) -> Result<ArgMatches, clap::Error> {
        let words = [self.program.clone()].into_iter().chain(self.path.iter().map(OsString::from));
        let matches = root.try_get_matches_from_mut(words.chain(self.rest.iter().cloned()));
        let matches = matches.map_err(|error| with_tip(&self.path, error))?;
        match LEADING.iter().find(|(name, ..)| matches.contains_id(name)) {
            Some((name, ..)) => Err(root
                .error(ErrorKind::ArgumentConflict, format!("--{name} has to follow the subcommand here"))),
            None => Ok(matches),
        }
    }

    /// Gives the subcommand what its context says and its flags do not.
    fn follow(&mut self, leaf: &Command, chosen: &Chosen, environment: Environment<'_>) {
        let context = &chosen.context;
        let has_own_certs = !chosen.is_by_flag && environment.get("TERCET_CERTS").is_some();
        for (name, value) in [
            ("endpoint", Some(OsString::from(context.endpoints.join(",")))),
            ("certs", context.certs.clone().filter(|_| !has_own_certs).map(OsString::from)),
            ("timeout", context.timeout.clone().map(OsString::from)),
        ] {
            if let Some(value) = value.filter(|_| flag(leaf, name).is_some() && self.value(name).is_none()) {
                self.add(name, value);
            }
        }
    }

    /// Parses the line, with what the environment and the context add to it.
    pub(super) fn parse(
        mut self,
        mut root: Command,
        environment: Environment<'_>,
    ) -> Result<Parsed, Refused> {
        let leaf = self.path.iter().try_fold(&root, |command, name| command.find_subcommand(name));
        let is_help = self.rest.iter().any(|word| word == "-h" || word == "--help");
        let Some(leaf) =
            leaf.filter(|leaf| takes_context(leaf) && !self.path.is_empty() && !is_help).cloned()
        else {
            return Ok(Parsed { matches: self.matches(&mut root).map_err(Refused::Usage)?, used: None });
        };
        let named = self.value("context");
        // An endpoint that no variable gives, either, makes a command do more: that has to be asked for.
        let is_on_request = flag(&leaf, "endpoint").is_some_and(|arg| arg.get_env().is_none());
        let is_offline = self.path == ["import"] && (self.value("check").or(self.value("dry-run"))).is_some();
        let mut chosen = None;
        if named.is_some() || !(is_on_request || is_offline) {
            chosen = contexts::choose(named, self.value("endpoint").is_some(), environment)
                .map_err(Refused::Context)?;
        }
        let mut journal = environment.get("TERCET_JOURNAL");
        if let Some(chosen) = &mut chosen {
            self.follow(&leaf, chosen, environment);
            chosen.context.endpoints =
                self.value("endpoint").iter().map(|all| all.to_string_lossy().into_owned()).collect();
            let own = chosen.context.journal.clone().map(OsString::from);
            journal = if chosen.is_by_flag { own.or(journal) } else { journal.or(own) };
            if chosen.is_by_flag {
                root = without_variables(root, &self.path);
            }
        }
        let journal = journal.filter(|_| flag(&leaf, "journal").is_some() && self.value("journal").is_none());
        let matches = match (journal, self.matches(&mut root)) {
            // `append` has to read a line before it knows whether that lacks a journal.
            (Some(journal), _) if flag(&leaf, "default-journal").is_some() => {
                self.add("default-journal", journal);
                self.matches(&mut root)
            }
            (Some(journal), Err(error)) if error.kind() == ErrorKind::MissingRequiredArgument => {
                self.add("journal", journal);
                self.matches(&mut root)
            }
            (_, matches) => matches,
        };
        let name = self.path.join(" ");
        let used = chosen.filter(|_| READ_ONLY.split(',').all(|one| one != name));
        Ok(Parsed { matches: matches.map_err(Refused::Usage)?, used })
    }
}

/// Keeps a subcommand from taking its certificates from the environment.
fn without_variables(command: Command, path: &[String]) -> Command {
    match path.split_first() {
        Some((name, rest)) => command.mut_subcommand(name, |subcommand| without_variables(subcommand, rest)),
        None => command.mut_args(|arg| if arg.get_long() == Some("certs") { arg.env(None) } else { arg }),
    }
}

#[cfg(test)]
mod tests;
