//! Reads and writes a plan's file.
//!
//! Invariant: a plan replaces only another plan.

use std::path::Path;

use serde_json::Value;
use tercet_base::durable::{Access, NewFile};
use tercet_base::input;
use tercet_clearing::Notice;
use tercet_recovery::restore::plan::{CHECKSUM, Plan, PlanError};

use crate::common::exit::Failure;
use crate::common::output::notify;

/// What the file holds.
pub(super) fn to_value(plan: &Plan) -> Result<Value, Failure> {
    plan.to_value().map_err(|error| Failure::failed(format!("the plan: {error}")))
}

/// Reads a file.
///
/// # Errors
/// It cannot be read, is no plan, or was edited.
pub(super) fn load(path: &Path) -> Result<Plan, Failure> {
    let bytes =
        input::read_unmarked(path, input::LARGE).map_err(|error| Failure::unreadable(path, &error))?;
    Plan::from_json(&bytes).map_err(|why| {
        let advice = match why {
            PlanError::Foreign => "; a plan is the file that `tercet restore plan --out FILE` writes",
            _ => "",
        };
        Failure::input(format!("{}: {why}{advice}", path.display()))
    })
}

/// Writes a file, whole or not at all.
///
/// # Errors
/// It cannot be written, or holds something else than a plan.
pub(super) fn save(plan: &Plan, path: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| Failure::failed(format!("--out: {}: {error}", path.display()));
    let replaces = ensure_place(path)?;
    let text = format!("{:#}\n", to_value(plan)?);
    NewFile::new(path, Access::Ordinary).put(text.as_bytes()).map_err(failed)?;
    if replaces {
        notify(
            Notice::RestoreDetail,
            &format!(
                "{} held another plan; nodes that were restored with it must be restored again",
                path.display()
            ),
        );
    }
    Ok(())
}

/// Whether a plan at this path would replace another one.
///
/// # Errors
/// It would replace something else, or its directory is missing.
pub(super) fn ensure_place(path: &Path) -> Result<bool, Failure> {
    let refused = |why: &str| Err(Failure::input(format!("--out: {}: {why}", path.display())));
    let is_plan = || input::read_text(path, input::LARGE).is_ok_and(|text| text.contains(CHECKSUM));
    match std::fs::metadata(path) {
        Ok(found) if found.is_file() && found.len() == 0 => Ok(false),
        Ok(found) if found.is_file() && is_plan() => Ok(true),
        Ok(_) => refused("it exists and is no plan, so it is not replaced"),
        Err(_) if path.parent().is_some_and(|dir| !Path::new(".").join(dir).is_dir()) => {
            refused("there is no such directory")
        }
        Err(_) => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use tercet_recovery::restore::plan::FORMAT;

    use super::*;

    #[test]
    fn a_plan_may_be_saved_with_a_byte_order_mark() {
        let (plan, file) =
            (Plan { format: FORMAT, ..Plan::default() }, tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, format!("\u{feff}{}", plan.to_value().unwrap())).unwrap();
        assert_eq!(load(file.path()).ok(), Some(plan));
    }
}
