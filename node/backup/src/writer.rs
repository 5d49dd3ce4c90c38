//! Writes a backup, one point in each round.
//!
//! A writer builds on its own last point. It looks at the store instead when it starts, after a takeover, when that point is gone, and
//! once an hour. It then also writes missing objects again. When it starts and once an hour, it looks for all that `check` finds.
//!
//! Invariants: a point is written after all its objects; it holds one epoch, and at least what its predecessor holds; a failed round
//! changes nothing that a point names; a key is never added to a backup that has another, because fewer of the operator's might open it.

use tercet_storage::archive::Cuts;
use tercet_storage::cipher::{Key, KeyId, WrappingKeys};

use crate::check::Tails;
use crate::copier::{Copier, Written};
use crate::error::{BackupError, Damage, Fault, Result, sift};
use crate::keyring::Keyring;
use crate::keys::{Keys, Wrappers};
use crate::live::{Log, View};
use crate::name::{ClusterId, PointName};
use crate::point::{Holes, Piece, Point};
use crate::records::Follow;
use crate::repository::Repository;
use crate::scrub::Scrubber;
use crate::store::{Put, Store};
use crate::verify::Kind;

const CHECK_EVERY_US: u64 = 3_600_000_000;

/// What a round has led to.
#[derive(Debug, Clone)]
pub struct Round {
    /// The newest point. It is the former one if the view was not confirmed and nothing was new.
    pub point: Point,
    /// The id of the key that this writer encrypts with.
    pub key_id: KeyId,
    /// The objects that were written again, or deleted because they were damaged and are not needed.
    pub repaired: Vec<String>,
    /// The objects that are still missing or damaged.
    pub damage: Vec<Damage>,
    /// False if the point may need one of those. Others are spare wrapped keys, and objects of other epochs.
    pub is_whole: bool,
    /// What the point lacks, because it is lost on every node. Known only to a repair, or if the round has stored such a hole.
    pub holes: Vec<Holes>,
    /// What an operator should know of the store and its keys.
    pub warnings: Vec<String>,
}

/// Writes the backups of a cluster into a store.
pub struct Writer {
    store: Store,
    wrappers: WrappingKeys,
    cuts: Cuts,
    opened: Option<(Repository, Key)>,
    /// The wrapped keys that the store had last.
    keyring: Keyring,
    /// Whether the store has lost them, and has not got all back yet.
    is_carrying: bool,
    is_time_agreed: bool,
    /// The last point, if it is known to be complete.
    base: Option<Point>,
    /// When the store was last checked, unless a point has not been whole since.
    checked_us: Option<i64>,
    written: Written,
    unbridged: Vec<Damage>,
    scrubber: Scrubber,
    /// Whether it only continues a backup, and never begins one.
    needs_existing: bool,
    may_give_up_offloaded: bool,
    refills: u64,
}

impl Writer {
    /// Makes no request. `cuts` is the nodes' rule.
    pub fn new(store: Store, wrappers: WrappingKeys, cuts: Cuts) -> Self {
        Self {
            store,
            wrappers,
            cuts,
            opened: None,
            keyring: Keyring::default(),
            is_carrying: false,
            is_time_agreed: false,
            base: None,
            checked_us: None,
            written: Written::default(),
            unbridged: Vec::new(),
            scrubber: Scrubber::default(),
            needs_existing: false,
            may_give_up_offloaded: false,
            refills: 0,
        }
    }

    /// What it has stored so far, also in rounds that failed.
    pub fn written(&self) -> Written {
        self.written
    }

    /// The last round's damage that a new checkpoint would end.
    pub fn unbridged(&self) -> &[Damage] {
        &self.unbridged
    }

    /// Does what a first round begins with, so that its warnings need not wait for a point.
    pub fn prepare(&mut self, cluster: ClusterId) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        self.open(cluster, &mut warnings)?;
        Ok(warnings)
    }

    /// States that the time of each view is that of several clocks, so that the points say so.
    #[must_use]
    pub fn with_agreed_time(self) -> Self {
        Self { is_time_agreed: true, ..self }
    }

    /// With `true`, it writes only into a store that already holds the cluster's backup.
    pub fn need_existing(&mut self, needs_existing: bool) {
        self.needs_existing = needs_existing;
    }

    /// With `true`, a damaged or missing object of an offloaded unit is replaced by the nodes' unit with holes. Otherwise it is
    /// reported as damage, because an operator may still be able to put it back.
    #[must_use]
    pub fn giving_up_offloaded(self, may_give_up_offloaded: bool) -> Self {
        Self { may_give_up_offloaded, ..self }
    }

    /// How often it has found its store empty, and has begun to fill it again.
    pub fn refills(&self) -> u64 {
        self.refills
    }

    /// The backup that is open, unless the store or the cluster was exchanged. A store that has lost the keys gets them back.
    fn still_open(
        &mut self,
        cluster: ClusterId,
        warnings: &mut Vec<String>,
    ) -> Result<Option<(Repository, Key)>> {
        let Some((repository, key)) = self.opened.clone() else { return Ok(None) };
        let url = self.store.url();
        if repository.cluster() != cluster {
            warnings.push(format!(
                "the cluster was exchanged: the nodes are of {cluster}, and were of {}",
                repository.cluster()
            ));
            return Ok(None);
        }
        let stored = repository.keyring()?;
        // A store that has lost only its keys still gets them back.
        if self.needs_existing && stored.0.is_empty() && repository.epochs()?.is_empty() {
            return Err(BackupError::Store(format!(
                "{url} no longer holds the backup of cluster {cluster}. Is its disk mounted?"
            )));
        }
        if stored.0.is_empty() || self.is_carrying {
            self.is_carrying = stored.0.iter().all(|form| self.keyring.has(form.key));
        }
        if self.is_carrying {
            (self.base, self.checked_us) = (None, None);
            self.keyring.carry(&repository.wrapped(), self.wrappers.available())?;
            self.is_carrying = false;
            self.refills += 1;
            warnings.push(format!("{url} was exchanged or emptied: it had lost the backup's keys, and is filled again. Is its disk mounted?"));
        } else if stored.has(key.id()) {
            for lost in self.keyring.wrappers_of(key.id()).difference(&stored.wrappers_of(key.id())) {
                warnings.push(format!("the key {lost} opens the backup in {url} no more"));
            }
            self.keyring = stored;
        } else {
            warnings.push(format!("{url} was exchanged: it holds another backup of this cluster, which is continued with its own keys"));
            return Ok(None);
        }
        Ok(Some((repository, key)))
    }

    fn no_existing(&self, cluster: ClusterId) -> BackupError {
        // A writer's credentials need not allow this listing.
        let hint = match self.store.clusters().unwrap_or_default().iter().find(|other| **other != cluster) {
            Some(other) => {
                format!("It holds that of cluster {other}; a restored cluster needs a backup of its own.")
            }
            None => "Is its disk mounted, and is the URL right?".to_owned(),
        };
        BackupError::Refused(format!(
            "{} holds no backup of cluster {cluster}, and no new one is begun. {hint} To begin a new backup there, run \
             `tercet backup run --once --begin` without --existing, and with every key that shall open it",
            self.store.url()
        ))
    }

    /// Opens a cluster's backup, or begins it.
    fn open(&mut self, cluster: ClusterId, warnings: &mut Vec<String>) -> Result<(Repository, Key)> {
        if let Some(opened) = self.still_open(cluster, warnings)? {
            return Ok(opened);
        }
        let repository = match Repository::find(&self.store, cluster, &self.wrappers)? {
            Some(repository) => repository,
            None if self.needs_existing => return Err(self.no_existing(cluster)),
            None => {
                Keys { store: &self.store, cluster }.create(&self.wrappers)?;
                Repository::open(&self.store, cluster, &self.wrappers)?
            }
        };
        let key = repository.widest_key()?;
        // A first run may have ended between two of its keys.
        if repository.epochs()?.is_empty() {
            repository.wrapped().wrap(&key, self.wrappers.available(), Wrappers::Some)?;
            warnings
                .push(format!("a new backup begins: {} has no point of cluster {cluster}", self.store.url()));
            if let [only] = Vec::from_iter(repository.wrapper_ids()?)[..] {
                warnings.push(format!(
                    "only the key {only} opens the new backup: keep a copy away from this machine, or add a second key with `tercet keys rewrap`"
                ));
            }
        }
        warnings.extend(repository.unused_keys()?);
        self.store.backend.sweep(&cluster.to_string())?;
        self.keyring = repository.keyring()?;
        self.scrubber = Scrubber::default();
        (self.base, self.checked_us, self.is_carrying) = (None, None, false);
        Ok(self.opened.insert((repository, key)).clone())
    }

    /// Copies what is new, and writes a point.
    pub fn round(&mut self, view: &View, log: &mut dyn Log) -> Result<Round> {
        self.write(view, log, false)
    }

    /// Reads the whole backup, and writes what is missing or damaged again from the cluster. Then it does a round.
    pub fn repair(&mut self, view: &View, log: &mut dyn Log) -> Result<Round> {
        self.write(view, log, true)
    }

    fn write(&mut self, view: &View, log: &mut dyn Log, is_repair: bool) -> Result<Round> {
        let mut warnings = Vec::new();
        let (repository, key) = &self.open(view.cluster, &mut warnings)?;
        // The store may have been set back, and its newest point is then another.
        if let Some(base) = &self.base
            && !repository.exists(base.name)?
        {
            if repository.newest_name(base.name.epoch)? < Some(base.name) {
                warnings.push(format!(
                    "{} was set back: it has lost {}, and is filled again",
                    self.store.url(),
                    base.name
                ));
                self.checked_us = None;
            }
            self.base = None;
        }
        let (cuts, written) = (self.cuts, &mut self.written);
        let mut copier = Copier {
            repository,
            key,
            view,
            cuts,
            log,
            written,
            repaired: Vec::new(),
            has_stored_holes: false,
            needs_existing: self.needs_existing,
            may_give_up_offloaded: self.may_give_up_offloaded,
        };
        let mut given_up_us = Vec::new();
        let mut damage = if is_repair { repair_all(&mut copier, &mut given_up_us)? } else { Vec::new() };
        let is_due =
            is_repair || self.checked_us.is_none_or(|at_us| at_us.abs_diff(view.time_us) >= CHECK_EVERY_US);
        let known =
            self.base.clone().filter(|base| base.name.epoch == view.epoch && view.is_confirmed && !is_due);
        let (base, was_complete) = match known {
            Some(base) => (Some(base), true),
            None => {
                let mut base = survey(&mut copier, &mut warnings)?;
                let left = match &mut base {
                    Some(base) if is_due => copier.check(base, Tails::Whole)?,
                    Some(base) => copier.complete(base, Follow::Names)?,
                    None => Vec::new(),
                };
                (base, left.is_empty())
            }
        };
        let groups =
            (0..view.groups).map(|group| copier.advance(group, base.as_ref())).collect::<Result<Vec<_>>>()?;
        let previous_us = base.as_ref().map(|base| base.name.time_us);
        let point = match &base {
            Some(base) if base.groups == groups && !view.is_confirmed && !is_repair => base.clone(),
            _ => {
                // The newest point has the last name, also after one that was dated ahead.
                let time_us = view.time_us.max(previous_us.map_or(0, |previous| previous + 1));
                let (name, cluster_name) =
                    (PointName { epoch: view.epoch, time_us }, view.cluster_name.clone());
                let point = Point {
                    name,
                    cluster_name,
                    is_confirmed: view.is_confirmed,
                    groups,
                    previous_us,
                    given_up_us,
                    agreed_us: self.is_time_agreed.then_some(view.time_us),
                };
                store_point(&copier, &point).inspect_err(|_| self.base = None)?;
                point
            }
        };
        self.base = None;
        // A prune that has deleted the previous point may have deleted tails that the new one takes over.
        if !was_complete || !base.map_or(Ok(true), |base| repository.exists(base.name))? {
            repository.ensure_key_is_stored(key)?;
            damage.extend(if was_complete {
                copier.complete(&point, Follow::Names)?
            } else {
                copier.check(&mut point.clone(), Tails::Whole)?
            });
        }
        damage.extend(self.scrubber.run(&mut copier, &point)?);
        self.unbridged =
            if is_due || copier.has_stored_holes { repository.unbridged(&point)? } else { Vec::new() };
        damage.extend(self.unbridged.iter().cloned());
        let holes = if is_repair || copier.has_stored_holes { repository.holes(&point)? } else { Vec::new() };
        let is_whole = damage.is_empty();
        // A repair has looked at all of that.
        if is_due && !is_repair {
            damage.extend(check_the_rest(&mut copier)?);
        }
        damage.sort();
        damage.dedup_by(|one, other| one.object == other.object);
        self.base = is_whole.then(|| point.clone());
        self.checked_us = if is_due { Some(view.time_us) } else { self.checked_us }.filter(|_| is_whole);
        Ok(Round { point, key_id: key.id(), repaired: copier.repaired, damage, is_whole, holes, warnings })
    }
}

/// Checks what the writer's own points do not need: the wrapped keys, and the newest point of each other epoch. Returns what stays damaged.
fn check_the_rest(copier: &mut Copier<'_>) -> Result<Vec<Damage>> {
    let (repository, own) = (copier.repository, copier.view.epoch);
    let keys = repository.wrapped();
    let mut left: Vec<_> = keys
        .damage(&keys.read()?, repository.wrappers.available())
        .into_iter()
        .map(with_key_advice)
        .collect();
    for epoch in repository.epochs()?.into_iter().filter(|epoch| *epoch != own) {
        let (point, skipped) = repository.newest_good_point(epoch)?;
        left.extend(skipped);
        let Some(mut point) = point else { continue };
        let found = copier.check(&mut point, Tails::Ends)?;
        // That epoch may have a writer of its own, and be pruned meanwhile.
        if !found.is_empty() && repository.exists(point.name)? {
            left.extend(found);
        }
    }
    Ok(left)
}

fn with_key_advice(damage: Damage) -> Damage {
    let why = "a repair needs its wrapping key, and `tercet keys rewrap` gives that key up".into();
    Damage { why, ..damage }
}

/// Finds the point to build on.
fn survey(copier: &mut Copier<'_>, warnings: &mut Vec<String>) -> Result<Option<Point>> {
    let (repository, own) = (copier.repository, copier.view.epoch);
    for later in repository.epochs_of("points")?.into_iter().filter(|epoch| epoch.number > own.number) {
        if repository.newest_name(later)?.is_some() {
            return Err(BackupError::Source(format!(
                "the nodes that answer are of epoch {}, but the backup has seen a takeover to epoch {}: name its nodes with \
                 --endpoint, or back up to another URL if that epoch was given up",
                own.number, later.number
            )));
        }
    }
    let (base, skipped) = repository.newest_good_point(own)?;
    warnings.extend(skipped.iter().map(|damage| format!("{damage}; an older point is built on")));
    Ok(base)
}

fn store_point(copier: &Copier<'_>, point: &Point) -> Result<()> {
    let (repository, path) = (copier.repository, copier.repository.path(point.name));
    repository.ensure_key_is_stored(copier.key)?;
    let is_new = repository.store.backend.put(&path, copier.encrypt(&path, &point.encode())?, Put::Create)?;
    // The answer to an earlier attempt may have been lost.
    if is_new || sift(repository.point(point.name))?.as_ref() == Ok(point) {
        return Ok(());
    }
    Err(BackupError::Store(format!("{path}: the name is taken")))
}

/// Verifies the backup, and mends each finding. Returns those that are left. A point cannot be written again, and is given up.
fn repair_all(copier: &mut Copier<'_>, given_up_us: &mut Vec<i64>) -> Result<Vec<Damage>> {
    let repository = copier.repository;
    for key in repository.own_keys() {
        copier.repaired.extend(repository.wrapped().mend(&key, repository.wrappers.available())?);
    }
    let (found, mut left) = (repository.verify(&mut |_| {})?, Vec::new());
    // A checkpoint cannot be written again. It goes before its files, and the caller takes a new one.
    repository.store.backend.delete(&found.broken)?;
    copier.repaired.extend(found.broken);
    for (kind, damage) in found.findings.into_values() {
        let point = damage.object.split_once('/').and_then(|(_, name)| name.parse::<PointName>().ok());
        given_up_us.extend(point.map(|name| name.time_us));
        match kind {
            Kind::Key => left.push(with_key_advice(damage)),
            // A missing unit may hide others before it, so those are written below, point by point.
            Kind::Records(Piece::Unit(..)) if damage.fault == Fault::Missing => {}
            Kind::Records(piece) => left.extend(copier.repair(piece, damage)?),
            Kind::Point | Kind::Unused if damage.fault == Fault::Corrupt => {
                repository.store.backend.delete(std::slice::from_ref(&damage.object))?;
                copier.repaired.push(damage.object);
            }
            Kind::Checkpoint => repository.store.backend.delete(std::slice::from_ref(&damage.object))?,
            // The round looks for those again, with its own point.
            Kind::Point | Kind::Unused | Kind::Unbridged => {}
        }
    }
    // The nodes may have got back what they had lost.
    for Holes { group, unit, .. } in found.holes {
        copier.repair(Piece::Unit(group, unit), Damage::missing(""))?;
    }
    for point in &found.newest {
        left.extend(copier.complete(point, Follow::Ids)?);
    }
    Ok(left)
}
