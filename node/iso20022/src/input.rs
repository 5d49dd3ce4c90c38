//! A file that is read in pieces, and as often as needed, so that no reader has to hold it.
//!
//! Invariant: all pieces are of one version of the file, as far as its size and its time of change tell.

use std::borrow::Cow;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

use crate::text::Encoding;

const PIECE_BYTES: usize = 64 << 10;
/// The first bytes of a file, which tell its form and its encoding.
const HEAD_BYTES: u64 = 1 << 20;

/// An open file, or the bytes of what can be read only once.
#[derive(Debug)]
pub struct Input {
    content: Content,
    pub(crate) piece_bytes: usize,
}

#[derive(Debug)]
enum Content {
    Held(Vec<u8>),
    /// With what it was when it was opened.
    Open(File, Box<Metadata>),
}

impl From<Vec<u8>> for Input {
    fn from(bytes: Vec<u8>) -> Self {
        Self { content: Content::Held(bytes), piece_bytes: PIECE_BYTES }
    }
}

impl Input {
    pub(crate) fn of_file(file: File) -> io::Result<Self> {
        let found = Box::new(file.metadata()?);
        Ok(Self { content: Content::Open(file, found), piece_bytes: PIECE_BYTES })
    }

    /// Its size when it was opened.
    pub(crate) fn len(&self) -> u64 {
        match &self.content {
            Content::Held(bytes) => bytes.len() as u64,
            Content::Open(_, found) => found.len(),
        }
    }

    /// Its first MiB.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn head(&self) -> io::Result<Cow<'_, [u8]>> {
        self.part(0, HEAD_BYTES)
    }

    /// So many bytes from an offset on, or those up to its end.
    pub(crate) fn part(&self, offset: u64, count: u64) -> io::Result<Cow<'_, [u8]>> {
        let within = |at: u64| usize::try_from(at.min(self.len())).unwrap_or(0);
        let part = within(offset)..within(offset.saturating_add(count));
        let mut file = match &self.content {
            Content::Held(bytes) => return Ok(bytes[part].into()),
            Content::Open(file, _) => file,
        };
        let mut bytes = Vec::with_capacity(part.len());
        file.seek(SeekFrom::Start(offset))?;
        file.take(count).read_to_end(&mut bytes)?;
        Ok(bytes.into())
    }

    /// All its bytes, but no more than `limit`.
    pub(crate) fn into_bytes(self, limit: u64) -> io::Result<Vec<u8>> {
        match self.content {
            Content::Held(bytes) => Ok(bytes),
            Content::Open(..) => self.part(0, limit).map(Cow::into_owned),
        }
    }

    fn ensure_unchanged(&self) -> io::Result<()> {
        let Content::Open(file, then) = &self.content else { return Ok(()) };
        let now = file.metadata()?;
        if (now.len(), now.modified().ok()) == (then.len(), then.modified().ok()) {
            Ok(())
        } else {
            Err(io::Error::other("it has changed while it was read"))
        }
    }
}

/// The text that [`crate::text::decode`] makes of a file.
pub(crate) struct Pieces<'a> {
    input: &'a Input,
    offset: u64,
    /// None: the text has ended.
    decoder: Option<Decoder>,
}

impl<'a> Pieces<'a> {
    /// `encoding` is that of a file without a byte order mark.
    pub(crate) fn new(input: &'a Input, encoding: Option<Encoding>) -> Self {
        Self { input, offset: 0, decoder: Some(encoding.map_or(UTF_8, |it| it.0).new_decoder()) }
    }

    /// Appends the next piece, which may be empty. False: there is none.
    pub(crate) fn append_to(&mut self, text: &mut String) -> io::Result<bool> {
        let Some(decoder) = &mut self.decoder else { return Ok(false) };
        let bytes = self.input.part(self.offset, self.input.piece_bytes as u64)?;
        self.input.ensure_unchanged()?;
        self.offset += bytes.len() as u64;
        text.reserve(decoder.max_utf8_buffer_length_without_replacement(bytes.len()).unwrap_or(0));
        let (result, _) = decoder.decode_to_string_without_replacement(&bytes, text, bytes.is_empty());
        if result != DecoderResult::InputEmpty {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.decoder.take_if(|_| bytes.is_empty());
        Ok(true)
    }
}

#[cfg(test)]
impl Input {
    /// One with pieces so small that every place of a short file lies at the end of one.
    pub(crate) fn in_pieces_of(piece_bytes: usize, bytes: &[u8]) -> Self {
        Self { piece_bytes, ..bytes.to_vec().into() }
    }
}
