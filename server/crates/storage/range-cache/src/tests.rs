//! Compares the cache with a model database, in seeded histories whose readers and commits overlap.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use super::*;

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;

const PREFIXES: [&[u8]; 2] = [b"first", b"second"];
const KEYS: usize = 40;

/// A database that keeps every version, with its cache.
struct Model {
    cache: RangeCache,
    /// The contents of both spaces at each sequence number.
    versions: RefCell<Vec<[Contents; 2]>>,
    /// The keys of the commits in progress. Two commits never write the same key concurrently.
    written: RefCell<Vec<Range<usize>>>,
    seed: u64,
    random: Cell<u64>,
    hits: Cell<usize>,
}

/// Long keys differ only after their heads.
fn key(number: usize) -> Vec<u8> {
    let padding = if number < KEYS / 2 { 0 } else { 30 };
    [vec![u8::MAX; padding], vec![number as u8]].concat()
}

/// The row of a value is stored inline or outside its run.
fn row_of(value: &[u8]) -> Vec<u8> {
    value.repeat(usize::from(value[0]) % 4 * 60)
}

fn run_of(contents: &Contents, bounds: Range<&[u8]>) -> Run {
    let mut run = RunBuilder::with_capacity(0, 0);
    for (key, value) in contents.range(bounds.start.to_vec()..bounds.end.to_vec()) {
        let row = None;
        run.push(&Entry { key, value, row });
    }
    run.finish(bounds)
}

impl Model {
    fn new(seed: u64, bytes_max: usize) -> Self {
        Self {
            cache: RangeCache::new(bytes_max),
            versions: RefCell::new(vec![Default::default()]),
            written: RefCell::default(),
            seed,
            random: Cell::new(seed),
            hits: Cell::new(0),
        }
    }

    fn below(&self, limit: usize) -> usize {
        let next = (self.random.get().wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1);
        self.random.set(next);
        (next >> 33) as usize % limit
    }

    fn sequence(&self) -> u64 {
        self.versions.borrow().len() as u64 - 1
    }

    fn numbers(&self, count_max: usize) -> Range<usize> {
        let start = self.below(KEYS);
        start..start + 1 + self.below(count_max)
    }

    fn steps(&self, depth: usize) {
        for _ in 0..self.below(4) {
            match self.below(100) {
                0 if self.below(10) == 0 => self.cache.clear(),
                0..15 if depth < 2 => self.commit(depth),
                // A commit to another column family.
                15..25 => self.write(|_| {}),
                _ => self.read(),
            }
            assert!(self.cache.bytes() <= self.cache.bytes_max);
        }
    }

    fn write(&self, change: impl FnOnce(&mut [Contents; 2])) {
        let mut versions = self.versions.borrow_mut();
        let mut next = versions.last().unwrap().clone();
        change(&mut next);
        versions.push(next);
    }

    fn read(&self) {
        let age = [0, 0, 0, 1, 3, 20, 400][self.below(7)];
        let (sequence, index) = (self.sequence().saturating_sub(age), self.below(2));
        let (space, versions) = (KeySpace::new(PREFIXES[index]), self.versions.borrow());
        let (contents, numbers) = (&versions[sequence as usize][index], self.numbers(20));
        let (start, end) = (key(numbers.start), key(numbers.end));
        if self.cache.is_unchanged(&space, &start..&end, sequence) {
            let latest =
                versions[self.sequence() as usize][index].range(start.clone()..end.clone());
            assert!(
                latest.eq(contents.range(start.clone()..end.clone())),
                "seed {}",
                self.seed
            );
        }
        let found = match self.below(2) {
            0 => self.cache.run_at(&space, &start, sequence),
            _ => self.cache.run_before(&space, &end, sequence),
        };
        let expected = run_of(
            contents,
            found.as_ref().map_or(&start..&end, |run| run.bounds()),
        );
        let pairs = |run: &Run| {
            Vec::from_iter(
                run.entries()
                    .map(|own| (own.key.to_vec(), own.value.to_vec())),
            )
        };
        if let Some(run) = &found {
            self.hits.set(self.hits.get() + 1);
            assert_eq!(pairs(run), pairs(&expected), "seed {}", self.seed);
            let is_right =
                |own: Entry<'_>| own.row.is_none_or(|row| row.bytes == row_of(own.value));
            assert!(run.entries().all(is_right), "seed {}", self.seed);
        } else {
            self.cache.fill(&space, &expected, sequence);
        }
        if self.below(3) == 0 {
            let rows = Vec::from_iter(expected.entries().map(|own| row_of(own.value)));
            let entries = expected.entries().zip(&rows).map(|(own, row)| Entry {
                row: Some(CachedRow::new(row, 1, u64::MAX)),
                ..own
            });
            self.cache.add_rows(&space, Vec::from_iter(entries).iter());
        }
    }

    fn commit(&self, depth: usize) {
        let (index, numbers) = (self.below(2), self.numbers([1, 3, 50][self.below(3)]));
        let overlaps = |own: &Range<usize>| own.start < numbers.end && numbers.start < own.end;
        if self.written.borrow().iter().any(overlaps) {
            return;
        }
        let value = || (self.below(4) > 0).then(|| self.random.get().to_be_bytes().to_vec());
        let changes = Vec::from_iter(numbers.clone().map(|number| (key(number), value())));
        let (start, end) = (key(numbers.start), key(numbers.end));
        let (space, mut writes) = (KeySpace::new(PREFIXES[index]), Writes::default());
        match self.below(20) {
            0 => writes.dropped_spaces = Some(PREFIXES[index]..b"z"),
            1 => writes
                .spaces
                .push(SpaceWrites::of_range(space, &start..&end)),
            _ => {
                let pairs = changes.iter().map(|(key, new)| (&key[..], new.as_deref()));
                writes.spaces.push(SpaceWrites::of_keys(space, pairs));
            }
        }
        self.written.borrow_mut().push(numbers);
        let write = || {
            self.steps(depth + 1);
            if self.below(20) == 0 {
                return Err(());
            }
            self.write(|next| {
                for (key, value) in changes.clone() {
                    match value {
                        Some(value) => next[index].insert(key, value),
                        None => next[index].remove(&key),
                    };
                }
            });
            self.steps(depth + 1);
            Ok(())
        };
        let _ = self.cache.commit(writes, || self.sequence(), write);
        self.written.borrow_mut().pop();
    }
}

#[test]
fn i4_every_hit_has_the_entries_of_its_snapshot() {
    for seed in 0..12 {
        let model = Model::new(seed, [8 << 10, 1 << 20][seed as usize % 2]);
        (0..1_500).for_each(|_| model.steps(0));
        assert!(model.hits.get() > 100, "seed {seed}");
        model.cache.clear();
        assert_eq!(model.cache.bytes(), 0);
    }
}

/// Commits one write to the first space.
fn write(cache: &RangeCache, key: &[u8], value: Option<&[u8]>) {
    let own = SpaceWrites::of_keys(KeySpace::new(PREFIXES[0]), [(key, value)].into_iter());
    let mut writes = Writes::default();
    writes.spaces.push(own);
    cache.commit(writes, || 0, || Ok::<_, ()>(())).unwrap();
}

fn cache_of_empty_space() -> (RangeCache, KeySpace) {
    let (cache, space) = (RangeCache::new(1 << 20), KeySpace::new(PREFIXES[0]));
    cache.fill(&space, &run_of(&Contents::new(), &[]..&[u8::MAX]), 0);
    (cache, space)
}

#[test]
fn a_queue_stays_cached_and_leaves_no_empty_runs_behind() {
    let (cache, space) = cache_of_empty_space();
    for number in 0..5_000_u32 {
        write(&cache, &number.to_be_bytes(), Some(&[0; 200]));
        if let Some(oldest) = number.checked_sub(100) {
            write(&cache, &oldest.to_be_bytes(), None);
        }
        let (mut start, mut runs) = (Vec::new(), 0);
        while start != [u8::MAX] {
            start = cache
                .run_at(&space, &start, 0)
                .unwrap()
                .bounds()
                .end
                .to_vec();
            runs += 1;
        }
        assert!(runs <= 6, "{runs} runs");
    }
}

#[test]
fn writes_without_reads_do_not_grow_the_cache() {
    let (cache, _) = cache_of_empty_space();
    (0..1_000_u32).for_each(|number| write(&cache, &number.to_be_bytes(), Some(b"value")));
    assert_eq!(cache.bytes(), 0);
}

#[test]
fn runs_that_are_read_again_outlive_those_that_are_read_once() {
    let (cache, space) = (RangeCache::new(64 << 10), KeySpace::new(PREFIXES[0]));
    for number in 0..5_000_u32 {
        let (start, end) = ((2 * number).to_be_bytes(), (2 * number + 1).to_be_bytes());
        cache.fill(&space, &run_of(&Contents::new(), &start..&end), 0);
        assert!(cache.run_at(&space, &[0; 4], 0).is_some());
    }
}
