//! The flags that sign files for banks and check them, and the shell commands that may do that.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use tercet_clearing::signing::{Signer, SigningError, Trust};

use crate::common::exit::{Exit, Failure};

const SHELL: &str = "/bin/sh";

/// How a command signs what it writes to `--out`.
#[derive(Debug, Args)]
pub(crate) struct SignArgs {
    /// Signs the files with key.pem and cert.pem of this directory
    #[arg(long, value_name = "DIR", requires = "out", conflicts_with = "sign_command")]
    sign: Option<PathBuf>,
    /// Signs them by a shell command, as for an HSM or SM2: it reads a text, and prints the bytes of its signature
    #[arg(long, value_name = "COMMAND", requires = "out")]
    sign_command: Option<String>,
    /// The certificate of that command's key: it is put beside each signature, and checks it unless it is SM2
    #[arg(long, value_name = "CERT", requires = "sign_command", conflicts_with = "sign")]
    signer: Option<PathBuf>,
}

impl SignArgs {
    /// None: nothing is to be signed.
    pub(crate) fn load(&self) -> Result<Option<Signer>, Failure> {
        if let Some(dir) = &self.sign {
            return Ok(Some(Signer::from_directory(dir)?));
        }
        let Some(command) = self.sign_command.clone() else { return Ok(None) };
        Ok(Some(Signer::external(Box::new(move |text| run(&command, text, None)), self.signer.as_deref())?))
    }
}

/// Whose signatures a command that checks a folder accepts.
#[derive(Debug, Args)]
pub(crate) struct TrustArgs {
    /// Demands that the key of this certificate has signed every file; may be given several times
    #[arg(long = "signer", value_name = "CERT", requires = "dir")]
    signers: Vec<PathBuf>,
    /// A shell command that checks a signature, as for SM2: it reads the text, finds the signature's path in $TERCET_SIGNATURE, and exits with 0
    #[arg(long, value_name = "COMMAND", requires = "dir", conflicts_with = "signers")]
    verify_command: Option<String>,
}

impl TrustArgs {
    /// None: no signature is demanded.
    pub(crate) fn load(&self) -> Result<Option<Trust>, Failure> {
        if let Some(command) = self.verify_command.clone() {
            return Ok(Some(Trust::external(Box::new(move |text, signature| {
                Ok(run(&command, text, Some(signature))?.is_some())
            }))));
        }
        Ok((!self.signers.is_empty()).then(|| Trust::in_certificates(&self.signers)).transpose()?)
    }
}

/// What a shell command prints for a text on its standard input. None: it has failed, and has said why on standard error.
fn run(command: &str, text: &[u8], signature: Option<&Path>) -> Result<Option<Vec<u8>>, SigningError> {
    let failed = |error| SigningError::Io { path: SHELL.into(), error };
    let mut shell = Command::new(SHELL);
    shell.arg("-c").arg(command).stdin(Stdio::piped()).stdout(Stdio::piped());
    shell.envs(signature.map(|path| ("TERCET_SIGNATURE", path)));
    let mut child = shell.spawn().map_err(failed)?;
    let (input, mut written) = (child.stdin.take(), None);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| written = input.map(|mut input| input.write_all(text)));
        child.wait_with_output()
    });
    let output = output.map_err(failed)?;
    Ok((output.status.success() && matches!(written, Some(Ok(())))).then_some(output.stdout))
}

impl From<SigningError> for Failure {
    fn from(error: SigningError) -> Self {
        match error {
            SigningError::Io { .. } => Self::failed(error.to_string()),
            SigningError::Unusable { .. } | SigningError::OtherKey => Self::input(error.to_string()),
            SigningError::Key(why) => Self::input(format!("--sign: {why}")),
            SigningError::NoSignature => Self::failed(
                "--sign-command has given no signature; the same command again signs what is missing",
            ),
            SigningError::Sm2 => {
                Self::input("--signer: tercet cannot check SM2; --verify-command lets OpenSSL do it")
            }
            SigningError::Wrong { .. } => Self::new(Exit::Verification, error.to_string()),
        }
    }
}
