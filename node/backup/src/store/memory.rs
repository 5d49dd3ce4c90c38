//! A store in memory, for simulations and tests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::{Backend, Put, Store};
use crate::error::Result;

/// The objects of a store that lies in memory.
#[derive(Default)]
pub struct Memory(Mutex<BTreeMap<String, Bytes>>);

impl Memory {
    /// The store that has these objects, and calls itself `url`.
    pub fn store(self: &Arc<Self>, url: &str) -> Store {
        Store::over(url, self.clone())
    }

    /// The objects by name. Changing them plants damage.
    pub fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn below(&self, dir: &str) -> Vec<(String, u64)> {
        let dir = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        let rest = |(name, bytes): (&String, &Bytes)| {
            Some((name.strip_prefix(&dir)?.to_owned(), bytes.len() as u64))
        };
        self.objects().range(dir.clone()..).map_while(rest).collect()
    }
}

impl Backend for Memory {
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        let Range { start, end } = range.unwrap_or(0..u64::MAX);
        let within = |at: u64, bytes: &Bytes| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
        let part = |all: &Bytes| (all.slice(within(start, all)..within(end, all)), all.len() as u64);
        Ok(self.objects().get(name).map(part))
    }

    fn exists(&self, name: &str) -> Result<bool> {
        Ok(self.objects().contains_key(name))
    }

    fn put(&self, name: &str, content: Bytes, put: Put) -> Result<bool> {
        let mut objects = self.objects();
        if put == Put::Create && objects.contains_key(name) {
            return Ok(false);
        }
        objects.insert(name.to_owned(), content);
        Ok(true)
    }

    /// Lists in descending order, so that no caller comes to rely on the usual one.
    fn list(&self, dir: &str, after: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        let objects =
            self.below(dir).into_iter().filter(|(name, _)| !name.contains('/') && name.as_str() > after);
        objects.rev().for_each(|(name, bytes)| found(&name, bytes));
        Ok(())
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>> {
        let mut dirs: Vec<_> =
            self.below(dir).iter().filter_map(|(name, _)| Some(name.split_once('/')?.0.to_owned())).collect();
        dirs.dedup();
        Ok(dirs)
    }

    fn delete(&self, names: &[String]) -> Result<()> {
        self.objects().retain(|name, _| !names.contains(name));
        Ok(())
    }
}
