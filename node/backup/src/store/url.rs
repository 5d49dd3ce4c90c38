//! The parameters of an S3 store's URL, with which stores of one process differ in their address and credentials. Pure.
//!
//! Invariants: a URL holds no secret; a store with credentials of its own gets none of the others'.

use std::collections::BTreeMap;

use crate::error::{BackupError, Result};

type Environment = BTreeMap<String, String>;

/// Splits `BUCKET/PREFIX?PARAMETERS`. Returns the place, and the variables as they hold for this store.
pub(super) fn settle<'a>(url: &'a str, environment: &Environment) -> Result<(&'a str, Environment)> {
    let (place, query) = url.split_once('?').unwrap_or((url, ""));
    let mut given = BTreeMap::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        match parameter.split_once('=') {
            Some((name @ ("endpoint" | "region" | "env"), value)) if !value.is_empty() => {
                given.insert(name, value)
            }
            // The text is not repeated: it may hold a password.
            _ => {
                return Err(BackupError::Input(
                    "an S3 URL takes only endpoint=, region= and env=".to_owned(),
                ));
            }
        };
    }
    let mut own = match given.get("env") {
        Some(prefix) => {
            let plain = |name: &str| Some(name.strip_prefix(*prefix)?.strip_prefix('_')?.to_owned());
            let own: Environment =
                environment.iter().filter_map(|(name, value)| Some((plain(name)?, value.clone()))).collect();
            if !own.keys().any(|name| name.starts_with("AWS_")) {
                return Err(BackupError::Input(format!("env={prefix}: no variable {prefix}_AWS_* is set")));
            }
            own
        }
        None => environment.clone(),
    };
    for (parameter, variable) in [("endpoint", "AWS_ENDPOINT"), ("region", "AWS_REGION")] {
        if let Some(value) = given.get(parameter) {
            own.retain(|name, _| !name.starts_with(variable));
            own.insert(variable.to_owned(), (*value).to_owned());
        }
    }
    Ok((place, own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_can_give_its_store_another_address_and_other_credentials() {
        let variables =
            [("AWS_ENDPOINT_URL", "north"), ("AWS_SESSION_TOKEN", "n"), ("SOUTH_AWS_ACCESS_KEY_ID", "s")];
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        for (url, expected) in [
            ("b/p", Some("AWS_ENDPOINT_URL=north AWS_SESSION_TOKEN=n")),
            (
                "b/p?endpoint=https://s&region=r",
                Some("AWS_ENDPOINT=https://s AWS_REGION=r AWS_SESSION_TOKEN=n"),
            ),
            ("b/p?env=SOUTH", Some("AWS_ACCESS_KEY_ID=s")),
            ("b/p?env=WEST", None),
            ("b/p?secret=x", None),
            ("b/p?region=", None),
        ] {
            let found = settle(url, &environment).ok().map(|(place, own)| {
                assert_eq!(place, "b/p");
                let own = own.iter().filter(|(name, _)| name.starts_with("AWS_"));
                own.map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
            });
            assert_eq!(found.as_deref(), expected, "{url}");
        }
    }
}
