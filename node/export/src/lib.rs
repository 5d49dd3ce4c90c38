//! Exports a journal as Parquet files.
