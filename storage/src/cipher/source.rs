//! Gets a wrapping key from a file or from a command.
//!
//! Invariants: a key is exactly 32 bytes, so neither a password nor an error message is ever taken for one; no error shows what was
//! read, or the command.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fmt, thread};

use base64::engine::general_purpose::{GeneralPurpose, PAD_INDIFFERENT};
use base64::{Engine as _, alphabet};
use tercet_base::hex;

use super::error::KeyError;
use super::key::{Key, random};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const READ_LIMIT_BYTES: u64 = 4096;
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, PAD_INDIFFERENT.with_decode_allow_trailing_bits(true));
const FORMS: &str =
    "a key is 32 random bytes: raw, as 64 hexadecimal digits, or in base64. `tercet keys new FILE` makes one";

/// Where a wrapping key comes from.
#[derive(Clone, PartialEq, Eq)]
pub enum KeySource {
    /// A file that holds it.
    File(PathBuf),
    /// A command for `sh -c` that prints it.
    Command(String),
}

impl fmt::Display for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "the key file {}", path.display()),
            Self::Command(_) => f.write_str("the key command"),
        }
    }
}

impl fmt::Debug for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl KeySource {
    /// Reads the file, or runs the command for at most 30 seconds.
    pub fn load(&self) -> Result<Key, KeyError> {
        let content = match self {
            Self::File(path) => File::open(path).and_then(read_limited),
            Self::Command(command) => run(command, COMMAND_TIMEOUT),
        };
        let unavailable = |why| KeyError::Unavailable { from: self.to_string(), why };
        let secret = parse(&content.map_err(|error| unavailable(error.to_string()))?);
        secret.map(Key::from_bytes).ok_or_else(|| unavailable(FORMS.to_owned()))
    }
}

/// A new random key, and the content of its key file.
pub fn new_key_text() -> io::Result<(Key, String)> {
    let secret: [u8; 32] = random()?;
    Ok((Key::from_bytes(secret), tercet_base::hex::encode(&secret) + "\n"))
}

fn read_limited(from: impl Read) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    from.take(READ_LIMIT_BYTES).read_to_end(&mut content).map(|_| content)
}

/// Reads a pipe to its end on a thread, and keeps its beginning.
fn drain(pipe: Option<impl Read + Send + 'static>) -> io::Result<mpsc::Receiver<Vec<u8>>> {
    let (mut pipe, (sender, receiver)) = (pipe.ok_or(io::ErrorKind::BrokenPipe)?, mpsc::channel());
    thread::Builder::new().name("key-command".into()).spawn(move || {
        let _ = sender.send(read_limited(&mut pipe).unwrap_or_default());
        let _ = io::copy(&mut pipe, &mut io::sink());
    })?;
    Ok(receiver)
}

/// What a command prints, if it succeeds in time.
pub(super) fn run(command: &str, timeout: Duration) -> io::Result<Vec<u8>> {
    let deadline = Instant::now() + timeout;
    let mut shell = Command::new("/bin/sh");
    shell.arg("-c").arg(command).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = shell.process_group(0).spawn()?;
    let (out, errors) = (drain(child.stdout.take())?, drain(child.stderr.take())?);
    let late = || io::Error::other(format!("it has not ended within {} s", timeout.as_secs()));
    let status = loop {
        match child.try_wait()? {
            Some(status) => break status,
            None if Instant::now() < deadline => thread::sleep(Duration::from_millis(5)),
            None => {
                let group = rustix::process::Pid::from_child(&child);
                let _ = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
                child.wait()?;
                return Err(late());
            }
        }
    };
    if status.success() {
        return out.recv_timeout(deadline.saturating_duration_since(Instant::now())).map_err(|_| late());
    }
    let said = errors.recv_timeout(Duration::from_secs(1)).unwrap_or_default();
    let said = String::from_utf8_lossy(&said);
    // A word that is long enough to be a key is left out.
    let words = said.split_whitespace().map(|word| if holds_key(word) { "..." } else { word });
    let said = words.take(60).collect::<Vec<_>>().join(" ").replace(char::is_control, "");
    Err(io::Error::other(format!(
        "it has failed ({status}){}{said}",
        if said.is_empty() { "" } else { ": " }
    )))
}

fn holds_key(word: &str) -> bool {
    word.split(|c: char| !c.is_ascii_alphanumeric() && !"+/-_".contains(c)).any(|part| part.len() >= 43)
}

/// The secret in the content of a key file.
pub(super) fn parse(content: &[u8]) -> Option<[u8; 32]> {
    let is_text =
        |bytes: &[u8]| bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    let text = match content {
        [0xef, 0xbb, 0xbf, text @ ..] => text.to_vec(),
        // UTF-16, as PowerShell writes it.
        [0xff, 0xfe, wide @ ..] => wide.iter().copied().filter(|byte| *byte != 0).collect(),
        text => text.to_vec(),
    };
    if !is_text(&text) {
        let (raw, rest) = content.split_first_chunk()?;
        return matches!(rest, [] | b"\n" | b"\r\n").then_some(*raw);
    }
    let digits: Vec<u8> = text.into_iter().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let digits = String::from_utf8(digits).ok()?.replace('-', "+").replace('_', "/");
    let secret = if digits.len() == 64 { hex::decode(&digits) } else { BASE64.decode(digits).ok() };
    secret?.try_into().ok()
}
