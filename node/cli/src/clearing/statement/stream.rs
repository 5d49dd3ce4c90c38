//! Writes a statement line by line, to the places that [`durable::write`] would choose.
//!
//! Invariant: a failure or an interrupt leaves the former file and no temporary one. Only what is written in place can get a beginning.

use std::io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use tercet_base::durable;
use tercet_clearing::statement::OutputError;
use tercet_iso20022::write::WriteError;
use tercet_iso20022::write::file::NewFile;

use crate::common::exit::Failure;
use crate::common::interrupt::interrupted;
use crate::common::output::{even_unread, printable};

const BUFFER_BYTES: usize = 64 << 10;

/// Lets `write` fill a file, or else standard output. It is called again if a file turns out not to be replaceable.
pub(super) async fn stream_out(
    path: Option<&Path>,
    write: impl AsyncFn(&mut dyn Write) -> Result<(), OutputError>,
) -> Result<(), Failure> {
    let Some(path) = path else {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
        let written = write(&mut out).await.map_err(|error| failure(error, Failure::from));
        return even_unread(written.and_then(|()| Ok(out.flush()?)));
    };
    let found = path.symlink_metadata().ok();
    if found.as_ref().is_some_and(|found| !found.is_file()) {
        return in_place(path, &write).await;
    }
    let replace = async {
        match as_new_file(path, &write).await {
            Err(OutputError::Write(WriteError::Io(error)))
                if found.is_some()
                    && matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy) =>
            {
                in_place(path, &write).await
            }
            written => written.map_err(|error| failure(error, |error| Failure::failed(error.to_string()))),
        }
    };
    tokio::select! {
        biased;
        why = interrupted() => Err(Failure::failed(format!("{}: {why}", path.display()))),
        written = replace => written,
    }
}

async fn as_new_file(
    path: &Path,
    write: &impl AsyncFn(&mut dyn Write) -> Result<(), OutputError>,
) -> Result<(), OutputError> {
    let mut file = NewFile::create(path).map_err(WriteError::Io)?;
    write(&mut file).await?;
    Ok(file.commit().map_err(WriteError::Io)?)
}

async fn in_place(
    path: &Path,
    write: &impl AsyncFn(&mut dyn Write) -> Result<(), OutputError>,
) -> Result<(), Failure> {
    let named = |error: io::Error| Failure::failed(format!("{}: {error}", path.display()));
    let mut stream = durable::Stream::create(path).map_err(named)?;
    write(&mut stream).await.map_err(|error| failure(error, named))?;
    stream.sync().map_err(named)
}

fn failure(error: OutputError, of_output: impl FnOnce(io::Error) -> Failure) -> Failure {
    match error {
        OutputError::Cluster(failure) => failure.into(),
        OutputError::Write(WriteError::Io(error)) => of_output(error),
        OutputError::Write(error) => Failure::failed(printable(&error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_failure_midway_leaves_the_former_file_and_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("statement.xml");
        fs::write(&path, "former").unwrap();
        let breaks_off = async |out: &mut dyn Write| {
            out.write_all(&vec![b'x'; 1 << 20]).unwrap();
            Err(OutputError::Cluster(tercet_clearing::Failure::failed("the node is gone")))
        };
        assert_eq!(stream_out(Some(&path), breaks_off).await.unwrap_err().message, "the node is gone");
        assert!(fs::read(&path).unwrap() == b"former");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
