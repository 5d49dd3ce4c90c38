//! `tercet pack verify`: checks a pack, inclusion proofs or a signed folder, offline.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};
use tercet_base::input;
use tercet_clearing::Notice;
use tercet_clearing::inclusion::Proof;
use tercet_clearing::pack::{self, Day};
use tercet_clearing::signing::Trust;
use tercet_proto::canonical::{CurrencySpec, Hash};

use crate::clearing::signing::TrustArgs;
use crate::clearing::terminal::show_pack_progress;
use crate::common::exit::Failure;
use crate::common::frozen::{json_of, parse_hash};
use crate::common::output::{counted, hex, notify, print, printable};

/// Arguments of `tercet pack verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet pack verify pack/ --expect DAY_HASH
  tercet pack verify pack/ --expect DAY_HASH --previous yesterday/
  tercet pack verify --proof proof.json --expect DAY_HASH
  tercet pack verify pack/ --signer house.pem
  tercet pack verify pack.signed/banks/ICBKCNBJ --signer house.pem

Needs no cluster. Recomputes the chain, both Merkle roots and the day hash, writes every other file again and compares it. The exit code is 5 if
a byte differs, or a file is missing or added. It needs --expect or --signer, or the exit code is 2. Get the day hash or the signer's
certificate from somebody whom you trust.
With --signer, DIR may also be a bank's signed folder, or one with signed instructions or notices.")]
pub(crate) struct VerifyArgs {
    /// The folder of the pack; a proof can be checked without one
    #[arg(value_name = "DIR", required_unless_present = "proofs")]
    dir: Option<PathBuf>,
    /// The day hash, as `tercet day seal` prints it
    #[arg(long, value_name = "HASH", value_parser = parse_hash, required_unless_present = "dir")]
    expect: Option<Hash>,
    /// The pack of the date before: it is verified, too, and its closing balances must be this date's openings
    #[arg(long, value_name = "DIR", requires = "dir")]
    previous: Option<PathBuf>,
    /// A file that `tercet prove` has written for this date; may be given several times
    #[arg(long = "proof", value_name = "FILE")]
    proofs: Vec<PathBuf>,
    /// The journal that the pack must be of
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    #[command(flatten)]
    trust: TrustArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

fn check_folder(dir: &Path) -> Result<Day, Failure> {
    if !dir.is_dir() {
        return Err(Failure::input(format!("{} is not a folder", dir.display())));
    }
    pack::check(dir, show_pack_progress)
        .map_err(|error| Failure::from(error).while_doing(format!("the pack in {}", dir.display())))
}

/// Checks a proof of the day with this hash. Returns it, with its entry as protobuf JSON.
fn check_proof(path: &Path, day_hash: &Hash) -> Result<(Proof, String), Failure> {
    let bytes = input::read(path, input::MEDIUM).map_err(|error| Failure::unreadable(path, &error))?;
    let (proof, entry) = pack::check_proof(&path.display().to_string(), &bytes, day_hash)?;
    Ok((proof, json_of(&entry, "Entry")?))
}

/// Verifies a signed folder that is no pack. Its lists say what it is of.
fn verify_signed(dir: &Path, trust: &Trust, args: &VerifyArgs) -> Result<(), Failure> {
    if args.previous.is_some() || !args.proofs.is_empty() {
        return Err(Failure::input(format!(
            "{} is no pack, which --previous and --proof need",
            dir.display()
        )));
    }
    let signed = trust.check_folder(dir)?;
    pack::check_subjects(dir, &signed, args.journal.as_deref(), args.expect)?;
    if args.json {
        return print(
            &json!({ "result": "ok", "signed": true, "files": signed.files, "subjects": signed.subjects })
                .to_string(),
        );
    }
    let subjects =
        signed.subjects.iter().map(|subject| format!("\n{}", printable(subject))).collect::<String>();
    print(&format!("ok: {} signed{subjects}", counted(signed.files as u64, "file is", "files are")))
}

/// Verifies a pack, proofs, or both.
///
/// # Errors
/// Exit code 5 if anything is not what it must be, and else 2 if there is neither a day hash nor a signer to compare with.
pub(super) fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let trust = args.trust.load()?;
    if let Some((dir, trust)) = args.dir.as_deref().zip(trust.as_ref()).filter(|(dir, _)| !pack::is_pack(dir))
    {
        return verify_signed(dir, trust, args);
    }
    let day = args.dir.as_deref().map(check_folder).transpose()?;
    let day_hash = day.as_ref().map(|day| day.record.hash()).or(args.expect).unwrap_or_default();
    let mut value = json!({ "result": "ok", "day_hash": hex(&day_hash), "expected": args.expect.is_some() });
    let mut lines = Vec::new();
    if let Some(day) = &day {
        let Day { record, journal, seal, .. } = day;
        pack::check_expected(day, args.expect, args.journal.as_deref())?;
        let (entries, rows) = (record.booked + record.refused, record.rows);
        let sizes = [counted(entries, "entry", "entries"), counted(rows, "balance", "balances")].join(", ");
        lines.push(format!("ok: {} of {journal}: {sizes}\nday hash {}", record.date, hex(&day_hash)));
        lines.push(format!("seal: seq {} at {}, chain hash {}", seal.seq, seal.time, seal.chain_hash));
        (value["journal"], value["date"]) = (json!(journal), json!(record.date.to_string()));
        (value["entries"], value["rows"]) = (json!(entries), json!(rows));
        value["seal"] = json!({ "seq": seal.seq, "time": seal.time, "chain_hash": seal.chain_hash });
        if let Some((dir, trust)) = args.dir.as_deref().zip(trust.as_ref()) {
            pack::check_signatures(dir, trust)?;
            lines.push("ok: every file is signed".to_owned());
            value["signed"] = true.into();
        }
        if let Some(previous) = args.previous.as_deref().map(check_folder).transpose()? {
            pack::check_follows(day, &previous)?;
            lines.push(format!("ok: it opens with the closing balances of {}", previous.record.date));
            value["previous_date"] = json!(previous.record.date.to_string());
        }
        for code in day.unproven_digits.iter().filter(|code| CurrencySpec::of_iso(code).is_none()) {
            notify(
                Notice::UnprovenDigits,
                &format!("only the pack of the date that added {code} proves its number of decimals"),
            );
        }
    }
    let mut proven = Vec::new();
    for path in &args.proofs {
        let (Proof { date, seq, booked, .. }, entry) = check_proof(path, &day_hash)?;
        let result = if booked { "booked" } else { "recorded as REFUSED" };
        lines.push(format!("ok: seq {seq} is {result} on {date}: {}", printable(&entry)));
        let entry: Value = serde_json::from_str(&entry).unwrap_or_default();
        proven.push(json!({ "date": date, "seq": seq, "booked": booked, "entry": entry }));
    }
    value["proofs"] = proven.into();
    if args.expect.is_none() && trust.is_none() {
        return Err(Failure::input(
            "not verified: the pack agrees with itself, as a forged one would. Give --expect with the day hash that `tercet day seal` has printed, or --signer",
        ));
    }
    print(&if args.json { value.to_string() } else { lines.join("\n") })
}
