//! A file that is either written, or compared with what would be written. So making and verifying a pack cannot disagree.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use tercet_base::durable::{self, Access};

const BUFFER_BYTES: usize = 128 * 1024;

/// What is done with the files that follow from a pack's sources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Write,
    Compare,
}

/// One such file. A difference is an error of the kind `InvalidData`.
pub(super) enum Output {
    Written(BufWriter<File>),
    Compared { file: BufReader<File>, equal_bytes: u64 },
}

impl Output {
    pub(super) fn open(path: &Path, mode: Mode) -> io::Result<Self> {
        Ok(match mode {
            Mode::Write => {
                path.parent().map_or(Ok(()), |dir| durable::make_dirs(dir, Access::Ordinary))?;
                Self::Written(BufWriter::with_capacity(
                    BUFFER_BYTES,
                    durable::create(path, Access::Ordinary)?,
                ))
            }
            Mode::Compare => Self::Compared {
                file: BufReader::with_capacity(BUFFER_BYTES, File::open(path)?),
                equal_bytes: 0,
            },
        })
    }

    /// Ends the file here.
    pub(super) fn finish(self) -> io::Result<()> {
        match self {
            Self::Written(file) => durable::finish(file.into_inner()?),
            Self::Compared { mut file, equal_bytes } => {
                if file.fill_buf()?.is_empty() {
                    Ok(())
                } else {
                    Err(differs(equal_bytes))
                }
            }
        }
    }
}

fn differs(offset: u64) -> io::Error {
    let why = format!("from byte {offset} on, it is not what the day's entries and rows give");
    io::Error::new(io::ErrorKind::InvalidData, why)
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Written(file) => file.write(bytes),
            Self::Compared { file, equal_bytes } => {
                let found = file.fill_buf()?;
                let count = found.len().min(bytes.len());
                if found[..count] != bytes[..count] || (count == 0 && !bytes.is_empty()) {
                    let equal = found.iter().zip(bytes).take_while(|(found, due)| found == due).count();
                    return Err(differs(*equal_bytes + equal as u64));
                }
                file.consume(count);
                *equal_bytes += count as u64;
                Ok(count)
            }
        }
    }

    /// Nobody reads the file before [`Output::finish`].
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
