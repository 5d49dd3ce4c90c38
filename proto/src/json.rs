//! Protobuf JSON: converts messages into lines of text and back.
//!
//! Output follows the protobuf JSON mapping: lowerCamelCase names, 64-bit numbers as strings, bytes as base64, enum values by
//! name; fields that have their default value are left out; no line breaks, so that a line is a record (NDJSON).
//!
//! Input has the same form, but is checked more strictly, and tolerates what people write:
//! - names may be lowerCamelCase or as in the `.proto` file; enum values may be in lower case (`payment`, `debit`);
//! - an unknown or repeated field is an error, and so is an integer that is written with a point or an exponent: whoever writes
//!   `1250.00` does not mean 1,250 minor units, and an amount is never rounded;
//! - every error names the field by its path, for example `postings[0].amount`.
//!
//! The generic reader and writer work from the descriptors, and define all this. Ordinary entries and receipts come by the million, so
//! `direct`, `receipt` and `stored` give the same results for them in one pass.

mod check;
mod direct;
mod receipt;
mod stored;
mod strict;

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};
use serde::de::DeserializeSeed;
use serde_json::Value;

use crate::{FILE_DESCRIPTOR_SET, v1};

pub use direct::leading_entry;

/// Full name of [`v1::Entry`].
pub const ENTRY: &str = "tercet.v1.Entry";
/// Full name of [`v1::Receipt`].
const RECEIPT: &str = "tercet.v1.Receipt";
/// Full name of [`v1::StoredEntry`].
const STORED_ENTRY: &str = "tercet.v1.StoredEntry";

static POOL: LazyLock<Result<DescriptorPool, String>> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).map_err(|error| error.to_string()));

/// Why a text is not a valid message, or a message cannot be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// The text is not JSON, or an object has a key twice.
    #[error("not valid JSON: {message}")]
    Syntax {
        /// The error, with line and column.
        message: String,
    },
    /// The text is JSON, but not this message.
    #[error("{}{message}", if field.is_empty() { String::new() } else { format!("{field}: ") })]
    Field {
        /// Path of the invalid field; empty for the message itself.
        field: String,
        /// What is wrong with it.
        message: String,
    },
    /// The named message does not exist, or does not match the Rust type.
    #[error("message type {name}: {message}")]
    Type {
        /// The given name.
        name: String,
        /// What is wrong with it.
        message: String,
    },
}

/// Parses a message. `message_full_name` is for example `tercet.v1.Entry`, and must be the name of `M`.
pub fn from_json<M: Message + Default>(text: &str, message_full_name: &str) -> Result<M, JsonError> {
    let descriptor = descriptor(message_full_name)?;
    let mut value = strict::parse(text)?;
    check::message(&mut value, &descriptor, "", text)?;
    let message =
        descriptor.clone().deserialize(&value).map_err(|error| check::locate(&value, &descriptor, &error))?;
    message
        .transcode_to()
        .map_err(|error| JsonError::Type { name: message_full_name.to_owned(), message: error.to_string() })
}

/// Writes a message on one line; `message_full_name` must be the name of `M`.
pub fn to_json<M: Message>(message: &M, message_full_name: &str) -> Result<String, JsonError> {
    let descriptor = descriptor(message_full_name)?;
    let failed = |message: String| JsonError::Type { name: message_full_name.to_owned(), message };
    let mut dynamic = DynamicMessage::new(descriptor);
    dynamic.transcode_from(message).map_err(|error| failed(error.to_string()))?;
    serde_json::to_string(&dynamic).map_err(|error| failed(error.to_string()))
}

/// Describes an encoded message to people, as protobuf JSON, but with its own bytes in hex. `message_full_name` is its type.
pub fn describe(message: &[u8], message_full_name: &str) -> Result<Value, JsonError> {
    let failed = |message: String| JsonError::Type { name: message_full_name.to_owned(), message };
    crate::census::check_named(message_full_name, message).map_err(|refusal| failed(refusal.to_string()))?;
    let dynamic = DynamicMessage::decode(descriptor(message_full_name)?, message);
    let dynamic = dynamic.map_err(|error| failed(error.to_string()))?;
    let mut described = serde_json::to_value(&dynamic).map_err(|error| failed(error.to_string()))?;
    for (field, value) in dynamic.fields() {
        if let prost_reflect::Value::Bytes(bytes) = value {
            described[field.json_name()] = tercet_base::hex::encode(bytes).into();
        }
    }
    Ok(described)
}

/// Parses an entry, in the form that `tercet append` reads line by line.
pub fn entry_from_json(text: &str) -> Result<v1::Entry, JsonError> {
    direct::whole_entry(text).map_or_else(|| from_json(text, ENTRY), Ok)
}

/// Writes a receipt as [`to_json`] does, but faster.
pub fn receipt_to_json(receipt: &v1::Receipt) -> Result<String, JsonError> {
    receipt::write(receipt).map_or_else(|| to_json(receipt, RECEIPT), Ok)
}

/// Writes a stored entry as [`to_json`] does, but faster.
#[doc(hidden)]
pub fn stored_entry_to_json(stored: &v1::StoredEntry) -> Result<String, JsonError> {
    stored::write(stored).map_or_else(|| to_json(stored, STORED_ENTRY), Ok)
}

fn descriptor(name: &str) -> Result<MessageDescriptor, JsonError> {
    let failed = |message: &str| JsonError::Type { name: name.to_owned(), message: message.to_owned() };
    let pool = POOL.as_ref().map_err(|error| failed(error))?;
    pool.get_message_by_name(name).ok_or_else(|| failed("does not exist"))
}

#[cfg(test)]
mod tests;
