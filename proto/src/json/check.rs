//! Walks through a JSON value together with its message descriptor. Converts enum names to their declared case, refuses input that
//! the generic reader would accept too easily, and finds the field to which an error of the generic reader refers.

use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use serde::de::DeserializeSeed;
use serde_json::{Map, Number, Value};

use super::JsonError;
use crate::text::quote;

/// The fields that hold money.
const AMOUNTS: [&str; 3] = [".amount", ".floor", ".ceiling"];

/// Checks and normalises one message in place. `path` is its position, and `source` the whole text.
pub(super) fn message(
    value: &mut Value,
    descriptor: &MessageDescriptor,
    path: &str,
    source: &str,
) -> Result<(), JsonError> {
    let Value::Object(object) = value else {
        return Err(wrong(path, format!("{} is not an object", kind_of(value))));
    };
    let mut seen = Vec::with_capacity(object.len());
    for (key, value) in object.iter_mut() {
        let field = find(descriptor, key)
            .ok_or_else(|| wrong(path, format!("there is no field {key:?} in {}", descriptor.name())))?;
        let here = join(path, field.name());
        if seen.contains(&field.number()) {
            return Err(wrong(&here, "is given under both of its names"));
        }
        seen.push(field.number());
        if !value.is_null() {
            check_field(value, &field, &here, source)?;
        }
    }
    Ok(())
}

fn check_field(
    value: &mut Value,
    field: &FieldDescriptor,
    path: &str,
    source: &str,
) -> Result<(), JsonError> {
    if field.is_map() {
        return Ok(());
    }
    if !field.is_list() {
        return check_one(value, &field.kind(), path, source);
    }
    let Value::Array(items) = value else {
        return Err(wrong(path, format!("{} is not a list", kind_of(value))));
    };
    for (at, item) in items.iter_mut().enumerate() {
        check_one(item, &field.kind(), &format!("{path}[{at}]"), source)?;
    }
    Ok(())
}

fn check_one(value: &mut Value, kind: &Kind, path: &str, source: &str) -> Result<(), JsonError> {
    match kind {
        Kind::Message(descriptor) => message(value, descriptor, path, source),
        Kind::Enum(descriptor) if !value.is_number() => enum_value(value, descriptor, path),
        Kind::Double | Kind::Float | Kind::Bool | Kind::String | Kind::Bytes => Ok(()),
        _ => integer(value, path, source),
    }
}

fn enum_value(value: &mut Value, descriptor: &EnumDescriptor, path: &str) -> Result<(), JsonError> {
    match value {
        Value::String(name) => {
            if descriptor.get_value_by_name(name).is_none() {
                name.make_ascii_uppercase();
            }
            if descriptor.get_value_by_name(name).is_none() {
                let known: Vec<String> =
                    descriptor.values().map(|value| value.name().to_ascii_lowercase()).collect();
                return Err(wrong(
                    path,
                    format!("{:?} is none of {}", name.to_ascii_lowercase(), known.join(", ")),
                ));
            }
            Ok(())
        }
        other => Err(wrong(path, format!("{} is not a name", kind_of(other)))),
    }
}

/// Accepts only digits, in a string or not. The reader makes a float of every other number, and of those beyond 64 bits.
fn integer(value: &mut Value, path: &str, source: &str) -> Result<(), JsonError> {
    let is_digits =
        |text: &str| text.trim_start_matches(['-', '+']).bytes().all(|byte| byte.is_ascii_digit());
    let written = match &*value {
        Value::String(text) if !is_digits(text) => quote(text),
        Value::Number(number) if number.is_f64() => match text_of(number, source) {
            "-0" => {
                *value = 0.into();
                return Ok(());
            }
            digits if is_digits(digits) => return Err(wrong(path, format!("{digits:.48} is out of range"))),
            text => format!("{text:.48}"),
        },
        _ => return Ok(()),
    };
    let rule = if AMOUNTS.iter().any(|name| path.ends_with(name)) {
        "amounts are whole minor units, so 1,250.00 CNY is 125000"
    } else {
        "write only digits, like 100"
    };
    Err(wrong(path, format!("{written} is not a whole number in digits: {rule}")))
}

/// How a float is written in the text that it was read from. A message must not show it rounded.
fn text_of<'s>(float: &Number, source: &'s str) -> &'s str {
    let mut words =
        source.split(|character: char| character.is_ascii_whitespace() || ":,[]{}".contains(character));
    words.find(|word| word.parse::<Number>().is_ok_and(|read| read == *float)).unwrap_or("it")
}

/// The field to which the generic reader's `error` refers: the first one whose value cannot be read separately.
pub(super) fn locate(value: &Value, descriptor: &MessageDescriptor, error: &serde_json::Error) -> JsonError {
    search(value, descriptor, "").unwrap_or_else(|| wrong("", error.to_string()))
}

fn search(value: &Value, descriptor: &MessageDescriptor, path: &str) -> Option<JsonError> {
    let Value::Object(object) = value else { return None };
    for (key, value) in object {
        let Some(field) = find(descriptor, key) else { continue };
        let here = join(path, field.name());
        let items: Vec<(String, &Value)> = match value {
            Value::Array(items) if field.is_list() => {
                items.iter().enumerate().map(|(at, item)| (format!("{here}[{at}]"), item)).collect()
            }
            other => vec![(here, other)],
        };
        for (here, item) in items {
            if let Kind::Message(inner) = field.kind()
                && !field.is_map()
                && let Some(found) = search(item, &inner, &here)
            {
                return Some(found);
            }
            let alone = if field.is_list() { Value::Array(vec![item.clone()]) } else { item.clone() };
            let object = Value::Object(Map::from_iter([(key.clone(), alone)]));
            if let Err(error) = descriptor.clone().deserialize(&object) {
                return Some(wrong(&here, error.to_string()));
            }
        }
    }
    None
}

fn find(descriptor: &MessageDescriptor, key: &str) -> Option<FieldDescriptor> {
    descriptor.get_field_by_json_name(key).or_else(|| descriptor.get_field_by_name(key))
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

fn wrong(field: &str, message: impl Into<String>) -> JsonError {
    JsonError::Field { field: field.to_owned(), message: message.into() }
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}
