//! Writes one Parquet file, a row group at a time.
//!
//! Invariant: between two row groups it holds no descriptor, so many dates can be written side by side.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::Compression;
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use tercet_base::durable::{self, Access, OFlags};
use tercet_proto::canonical::{Hash, Sha256};

use crate::error::{ExportError, at};
use crate::manifest::hex;
use crate::rows::{Cell, Table};

/// Columns whose values seldom repeat.
const WITHOUT_DICTIONARY: [&str; 6] = ["seq", "key", "payload", "content_hash", "entry_hash", "chain_hash"];
/// Snappy finds nothing in these.
const UNCOMPRESSED: [&str; 3] = ["content_hash", "entry_hash", "chain_hash"];
/// A column goes on without its dictionary from this size on. Accounts repeat within it, and amounts and references seldom do.
const DICTIONARY_BYTES_MAX: usize = 64 << 10;
/// Without this in the footer, Spark 3 cannot tell the calendar, and refuses a file with a date before 1582-10-15. From this version on, it
/// means the proleptic Gregorian one (`DataSourceUtils.datetimeRebaseSpec`).
const SPARK_CALENDAR: (&str, &str) = ("org.apache.spark.version", "3.0.0");
/// What a value takes in memory beside its own bytes.
const CELL_BYTES: usize = 10;

/// The values of a column that are not written yet.
#[derive(Default)]
struct Column {
    /// For each row: 1, or 0 for null.
    is_set: Vec<i16>,
    ints: Vec<i32>,
    longs: Vec<i64>,
    bytes: Vec<u8>,
    /// Where each value in `bytes` ends.
    ends: Vec<usize>,
}

impl Column {
    /// `width` is that of a decimal. Returns the memory that the value takes.
    fn push(&mut self, cell: Cell<'_>, width: usize) -> usize {
        self.is_set.push(i16::from(cell != Cell::Null));
        let before = self.bytes.len();
        match cell {
            Cell::Null => return size_of::<i16>(),
            Cell::Int(value) => self.ints.push(value),
            Cell::Long(value) => self.longs.push(value),
            Cell::Decimal(value) => {
                self.bytes.extend_from_slice(&value.to_be_bytes()[size_of::<i128>() - width..])
            }
            Cell::Bytes(value) => self.bytes.extend_from_slice(value),
            Cell::Hex(value) => match value.try_into() {
                Ok(hash) => self.bytes.extend_from_slice(&tercet_base::hex::encode_hash(hash)),
                Err(_) => self.bytes.extend_from_slice(hex(value).as_bytes()),
            },
        }
        if !matches!(cell, Cell::Int(_) | Cell::Long(_)) {
            self.ends.push(self.bytes.len());
        }
        CELL_BYTES + self.bytes.len() - before
    }

    fn write(self, writer: &mut ColumnWriter<'_>, is_optional: bool) -> Result<(), ParquetError> {
        if !is_optional && self.is_set.contains(&0) {
            return Err(ParquetError::General("an entry lacks a value that every entry has".to_owned()));
        }
        let (levels, bytes) = (is_optional.then_some(self.is_set.as_slice()), Bytes::from(self.bytes));
        let starts = std::iter::once(&0).chain(&self.ends);
        let values = starts.zip(&self.ends).map(|(start, end)| ByteArray::from(bytes.slice(*start..*end)));
        match writer {
            ColumnWriter::Int32ColumnWriter(writer) => writer.write_batch(&self.ints, levels, None),
            ColumnWriter::Int64ColumnWriter(writer) => writer.write_batch(&self.longs, levels, None),
            ColumnWriter::ByteArrayColumnWriter(writer) => {
                writer.write_batch(&values.collect::<Vec<_>>(), levels, None)
            }
            ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
                writer.write_batch(&values.map(FixedLenByteArray::from).collect::<Vec<_>>(), levels, None)
            }
            _ => Err(ParquetError::General("a column has a type that no table uses".to_owned())),
        }
        .map(drop)
    }
}

/// A file that is complete and synced.
pub(crate) struct Written {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    pub(crate) sha256: Hash,
}

pub(crate) struct ParquetFile {
    path: PathBuf,
    writer: SerializedFileWriter<Vec<u8>>,
    columns: Vec<Column>,
    buffered_bytes: usize,
    rows: u64,
    bytes: u64,
    sha256: Sha256,
}

impl ParquetFile {
    pub(crate) fn create(table: Table, path: PathBuf) -> Result<Self, ExportError> {
        let calendar = KeyValue::new(SPARK_CALENDAR.0.to_owned(), SPARK_CALENDAR.1.to_owned());
        let properties = WriterProperties::builder()
            .set_key_value_metadata(Some(vec![calendar]))
            .set_compression(Compression::SNAPPY)
            .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
            .set_statistics_enabled(EnabledStatistics::Chunk);
        let properties = WITHOUT_DICTIONARY.into_iter().fold(properties, |properties, name| {
            properties.set_column_dictionary_enabled(name.into(), false)
        });
        let properties = UNCOMPRESSED.into_iter().fold(properties, |properties, name| {
            properties.set_column_compression(name.into(), Compression::UNCOMPRESSED)
        });
        let schema = Arc::new(parse_message_type(table.schema()).map_err(at(&path))?);
        let writer =
            SerializedFileWriter::new(Vec::new(), schema, Arc::new(properties.build())).map_err(at(&path))?;
        durable::open(&path, Access::Ordinary, OFlags::WRONLY | OFlags::TRUNC).map_err(at(&path))?;
        let columns = writer.schema_descr().columns().iter().map(|_| Column::default()).collect();
        Ok(Self { path, writer, columns, buffered_bytes: 0, rows: 0, bytes: 0, sha256: Sha256::default() })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The memory that the rows take which are not written yet.
    pub(crate) const fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    pub(crate) fn push(&mut self, row: &[Cell<'_>]) {
        for ((column, cell), kind) in
            self.columns.iter_mut().zip(row).zip(self.writer.schema_descr().columns())
        {
            self.buffered_bytes += column.push(*cell, usize::try_from(kind.type_length()).unwrap_or(0));
        }
        self.rows += 1;
    }

    /// Writes the buffered rows as a row group.
    pub(crate) fn flush(&mut self) -> Result<(), ExportError> {
        if std::mem::take(&mut self.buffered_bytes) > 0 {
            self.encode().map_err(at(&self.path))?;
            durable::close(self.drain()?).map_err(at(&self.path))?;
        }
        Ok(())
    }

    fn encode(&mut self) -> Result<(), ParquetError> {
        let kinds = self.writer.schema_descr().columns().to_vec();
        let mut group = self.writer.next_row_group()?;
        for (column, kind) in self.columns.iter_mut().zip(kinds) {
            let Some(mut writer) = group.next_column()? else { break };
            std::mem::take(column).write(writer.untyped(), kind.max_def_level() > 0)?;
            writer.close()?;
        }
        group.close().map(drop)
    }

    /// Moves what the library has encoded into the file. The library counts its offsets itself.
    fn drain(&mut self) -> Result<File, ExportError> {
        self.writer.flush().map_err(at(&self.path))?;
        let encoded = std::mem::take(self.writer.inner_mut());
        self.sha256.update(&encoded);
        self.bytes += encoded.len() as u64;
        let mut file = OpenOptions::new().append(true).open(&self.path).map_err(at(&self.path))?;
        file.write_all(&encoded).map_err(at(&self.path))?;
        Ok(file)
    }

    pub(crate) fn finish(mut self) -> Result<Written, ExportError> {
        self.flush()?;
        self.writer.finish().map_err(at(&self.path))?;
        durable::finish(self.drain()?).map_err(at(&self.path))?;
        Ok(Written { rows: self.rows, bytes: self.bytes, sha256: self.sha256.finalize() })
    }
}
