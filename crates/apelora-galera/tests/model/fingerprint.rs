//! Hashing and caching that keep the search fast in an unoptimised build.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

/// A map whose keys are fingerprints.
pub type Table<T> = HashMap<u64, T, BuildHasherDefault<Mixer>>;

/// A fast 64-bit hash. It is the same in every run.
#[derive(Default)]
pub struct Mixer(u64);

impl Hasher for Mixer {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&byte| self.write_u64(byte.into()));
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(value as u64);
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write_u64(&mut self, value: u64) {
        let product = (self.0 ^ value ^ 0x243f_6a88_85a3_08d3) as u128 * 0x9e37_79b9_7f4a_7c15;
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

pub fn fingerprint(value: &impl Hash) -> u64 {
    let mut mixer = Mixer::default();
    value.hash(&mut mixer);
    mixer.finish()
}

/// An immutable value that is cheap to clone and to hash.
#[derive(Debug)]
pub struct Shared<T>(Rc<T>, u64);

impl<T: Hash> Shared<T> {
    pub fn new(value: T) -> Self {
        let hash = fingerprint(&value);
        Self(Rc::new(value), hash)
    }

    pub fn is_same(&self, other: &Self) -> bool {
        self.1 == other.1
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0), self.1)
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.1);
    }
}

/// The results of a pure function.
pub struct Cache<T>(RefCell<Table<T>>);

impl<T: Clone> Cache<T> {
    pub fn new() -> Self {
        Self(RefCell::default())
    }

    /// `arguments` must include everything that `compute` reads.
    pub fn get(&self, arguments: &impl Hash, compute: impl FnOnce() -> T) -> T {
        self.0.borrow_mut().entry(fingerprint(arguments)).or_insert_with(compute).clone()
    }
}
