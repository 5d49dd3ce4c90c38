//! A folder in memory that can be killed at any step, lose power, fill up and rot.
//!
//! Invariants: the same seed and calls give the same result; after a power loss every name that was changed since its directory's
//! sync is as before or as after the change, each by itself, and a rename within a directory is whole or absent.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::{Folder, Listed, Writer, is_within, parent};

#[derive(Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    synced: usize,
}

type Inode = u64;
/// Names of one directory that change together, each with its new file.
type Change = Vec<(String, Option<Inode>)>;

#[derive(Clone)]
struct State {
    files: BTreeMap<Inode, Content>,
    next_inode: Inode,
    names: BTreeMap<String, Inode>,
    durable_names: BTreeMap<String, Inode>,
    unsynced: Vec<Change>,
    capacity: Option<u64>,
    steps: u64,
    stops_at: Option<u64>,
    rng: SmallRng,
}

fn apply(names: &mut BTreeMap<String, Inode>, change: &Change) {
    for (name, inode) in change {
        match inode {
            Some(inode) => names.insert(name.clone(), *inode),
            None => names.remove(name),
        };
    }
}

impl State {
    /// Counts a step that changes something.
    fn step(&mut self) -> io::Result<()> {
        if self.stops_at.is_some_and(|step| self.steps >= step) {
            return Err(io::Error::other("the simulated process has stopped"));
        }
        self.steps += 1;
        Ok(())
    }

    fn inode(&self, path: &str) -> io::Result<Inode> {
        self.names.get(path).copied().ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn content(&mut self, path: &str) -> io::Result<&mut Content> {
        let inode = self.inode(path)?;
        Ok(self.files.entry(inode).or_default())
    }

    fn change(&mut self, change: Change) {
        apply(&mut self.names, &change);
        self.unsynced.push(change);
    }

    fn used_bytes(&self) -> u64 {
        let named: BTreeMap<_, _> = self.names.values().map(|inode| (inode, self.files.get(inode))).collect();
        named.into_values().flatten().map(|content| content.bytes.len() as u64).sum()
    }

    /// Frees the files that no name leads to, even after a power loss.
    fn collect(&mut self) {
        let pending = self.unsynced.iter().flatten().filter_map(|(_, inode)| inode.as_ref());
        let kept: std::collections::BTreeSet<_> = self.durable_names.values().chain(pending).collect();
        self.files.retain(|inode, _| kept.contains(inode));
    }
}

/// The simulated twin of [`DirFolder`](super::DirFolder). Clones are handles to the same files.
#[derive(Clone)]
pub struct SimFolder(Arc<Mutex<State>>);

impl SimFolder {
    /// An empty folder. The seed decides what a power loss takes.
    pub fn new(seed: u64) -> Self {
        Self::of(State {
            files: BTreeMap::new(),
            next_inode: 0,
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            unsynced: Vec::new(),
            capacity: None,
            steps: 0,
            stops_at: None,
            rng: SmallRng::seed_from_u64(seed),
        })
    }

    fn of(state: State) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many steps have changed something: each creation, write, sync, rename, link and removal is one.
    pub fn steps(&self) -> u64 {
        self.lock().steps
    }

    /// Lets this many further steps succeed. All later ones fail and change nothing, as if the process had ended there.
    pub fn stop_after(&self, steps: u64) {
        let mut state = self.lock();
        state.stops_at = Some(state.steps + steps);
    }

    /// Whether the steps of [`SimFolder::stop_after`] are used up.
    pub fn has_stopped(&self) -> bool {
        let state = self.lock();
        state.stops_at.is_some_and(|step| state.steps >= step)
    }

    /// What the next process finds if this one is killed now: a folder of its own. What was not synced can still be lost later.
    pub fn after_kill(&self) -> Self {
        Self::of(State { stops_at: None, ..self.lock().clone() })
    }

    /// What is found if the power fails now: a folder of its own.
    pub fn after_power_loss(&self) -> Self {
        let mut state = State { stops_at: None, ..self.lock().clone() };
        for change in std::mem::take(&mut state.unsynced) {
            if state.rng.random() {
                apply(&mut state.durable_names, &change);
            }
        }
        state.names = state.durable_names.clone();
        for content in state.files.values_mut().filter(|content| content.synced < content.bytes.len()) {
            let kept = state.rng.random_range(content.synced..=content.bytes.len());
            if state.rng.random() {
                content.bytes.truncate(kept);
            } else {
                content.bytes[kept..].fill(0);
            }
            content.synced = content.bytes.len();
        }
        state.collect();
        Self::of(state)
    }

    /// Limits the bytes of all files together. `None` = no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock().capacity = bytes;
    }

    /// The bytes of all files together.
    pub fn used_bytes(&self) -> u64 {
        self.lock().used_bytes()
    }

    /// The paths of all files, in order.
    pub fn paths(&self) -> Vec<String> {
        self.lock().names.keys().cloned().collect()
    }

    /// Whether a complete file has this name, whatever a power loss takes.
    pub fn is_durable(&self, path: &str) -> bool {
        let state = self.lock();
        let is_synced = |inode| state.files.get(&inode).is_some_and(|file| file.synced == file.bytes.len());
        let pending =
            state.unsynced.iter().flatten().filter(|(name, _)| name == path).map(|(_, inode)| *inode);
        pending.chain([state.durable_names.get(path).copied()]).all(|inode| inode.is_some_and(is_synced))
    }

    /// Changes a file on the disk, behind everybody's back.
    pub fn damage(&self, path: &str, change: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let mut state = self.lock();
        let content = state.content(path)?;
        change(&mut content.bytes);
        content.synced = content.bytes.len();
        Ok(())
    }

    /// Takes a file away for good, behind everybody's back.
    pub fn lose(&self, path: &str) {
        let mut state = self.lock();
        state.names.remove(path);
        state.durable_names.remove(path);
        state.unsynced.iter_mut().for_each(|change| change.retain(|(name, _)| name != path));
    }
}

struct SimWriter(SimFolder, Inode);

impl io::Write for SimWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.0.lock();
        state.step()?;
        if state.capacity.is_some_and(|capacity| state.used_bytes() + bytes.len() as u64 > capacity) {
            return Err(ErrorKind::StorageFull.into());
        }
        state.files.entry(self.1).or_default().bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Writer for SimWriter {
    fn sync(&mut self) -> io::Result<()> {
        let mut state = self.0.lock();
        state.step()?;
        let content = state.files.entry(self.1).or_default();
        content.synced = content.bytes.len();
        Ok(())
    }
}

impl Folder for SimFolder {
    fn list(&self, dir: &str) -> io::Result<Vec<Listed>> {
        let state = self.lock();
        let prefix = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        let below = state.names.iter().filter_map(|(path, inode)| Some((path.strip_prefix(&prefix)?, inode)));
        let mut listed: Vec<_> = below
            .map(|(rest, inode)| match rest.split_once('/') {
                Some((name, _)) => Listed { name: name.to_owned(), bytes: None },
                None => {
                    let bytes = state.files.get(inode).map_or(0, |content| content.bytes.len() as u64);
                    Listed { name: rest.to_owned(), bytes: Some(bytes) }
                }
            })
            .collect();
        listed.sort();
        listed.dedup();
        Ok(listed)
    }

    fn create(&self, path: &str) -> io::Result<Box<dyn Writer>> {
        let mut state = self.lock();
        state.step()?;
        state.next_inode += 1;
        let inode = state.next_inode;
        state.change(vec![(path.to_owned(), Some(inode))]);
        Ok(Box::new(SimWriter(self.clone(), inode)))
    }

    fn resume(&self, path: &str, keep: u64) -> io::Result<Box<dyn Writer>> {
        let mut state = self.lock();
        state.step()?;
        let content = state.content(path)?;
        content.bytes.resize(usize::try_from(keep).map_err(io::Error::other)?, 0);
        content.synced = content.synced.min(content.bytes.len());
        Ok(Box::new(SimWriter(self.clone(), state.inode(path)?)))
    }

    fn len(&self, path: &str) -> io::Result<u64> {
        Ok(self.lock().content(path)?.bytes.len() as u64)
    }

    fn read_at(&self, path: &str, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let mut state = self.lock();
        let bytes = &state.content(path)?.bytes;
        let found = usize::try_from(offset).ok().and_then(|from| bytes.get(from..)?.get(..into.len()));
        into.copy_from_slice(found.ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        let (gone, made) = ((from.to_owned(), None), (to.to_owned(), Some(state.inode(from)?)));
        if parent(from) == parent(to) {
            state.change(vec![gone, made]);
        } else {
            state.change(vec![gone]);
            state.change(vec![made]);
        }
        Ok(())
    }

    fn link(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        let inode = state.inode(from)?;
        if state.names.contains_key(to) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        state.change(vec![(to.to_owned(), Some(inode))]);
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        let gone: Vec<_> = state.names.keys().filter(|name| is_within(name, path)).cloned().collect();
        gone.into_iter().for_each(|name| state.change(vec![(name, None)]));
        Ok(())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.step()?;
        let State { names, unsynced, durable_names, .. } = &mut *state;
        // A directory below this one that holds nothing any more is gone with all its names.
        let is_settled = |name: &str| {
            let mut top = name;
            while !top.is_empty() && parent(top) != dir {
                top = parent(top);
            }
            top == name || (!top.is_empty() && !names.keys().any(|other| is_within(other, top)))
        };
        for change in unsynced.extract_if(.., |change| change.iter().all(|(name, _)| is_settled(name))) {
            apply(durable_names, &change);
        }
        state.collect();
        Ok(())
    }

    fn drop_cached(&self, _path: &str) {}

    fn free_bytes(&self) -> Option<u64> {
        let state = self.lock();
        state.capacity.map(|capacity| capacity.saturating_sub(state.used_bytes()))
    }
}
