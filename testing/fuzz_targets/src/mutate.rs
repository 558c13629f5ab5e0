//! Changes of right bytes that are likely to matter, drawn from a seed.

use splitmix::Random;

/// Numbers at the edges of what lengths and counts can be.
const EDGES: &[u64] = &[
    0,
    1,
    4,
    5,
    16,
    0x7f,
    0x80,
    0xff,
    0x7fff,
    0xffff,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_ffff,
    u64::MAX >> 1,
    u64::MAX,
];
const APPENDED_BYTES_MAX: u64 = 64;

/// A stream of mutations.
pub struct Mutator(Random);

impl Mutator {
    /// The stream of a seed.
    pub fn new(seed: u64) -> Self {
        Mutator(Random::new(seed))
    }

    fn below(&mut self, bound: usize) -> usize {
        self.0.index(bound.max(1))
    }

    /// Bytes at random.
    pub fn random(&mut self) -> Vec<u8> {
        let count = self.below(300);
        (0..count).map(|_| self.0.next() as u8).collect()
    }

    /// A few changes of one of these.
    pub fn mutate(&mut self, seeds: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = seeds[self.below(seeds.len())].clone();
        for _ in 0..=self.below(4) {
            self.change(&mut bytes, seeds);
        }
        bytes
    }

    fn change(&mut self, bytes: &mut Vec<u8>, seeds: &[Vec<u8>]) {
        let at = self.below(bytes.len());
        match self.below(8) {
            0 | 1 if !bytes.is_empty() => bytes[at] ^= 1 << self.below(8),
            2 if !bytes.is_empty() => bytes[at] = self.0.next() as u8,
            3 => bytes.truncate(at),
            4 => {
                let count = self.0.next() % APPENDED_BYTES_MAX;
                bytes.extend((0..count).map(|_| self.0.next() as u8));
            }
            5 => {
                let edge = EDGES[self.below(EDGES.len())].to_le_bytes();
                let width = 1 << self.below(4);
                let end = (at + width).min(bytes.len());
                bytes[at..end].copy_from_slice(&edge[..end - at]);
            }
            6 => {
                let other = &seeds[self.below(seeds.len())];
                let from = self.below(other.len());
                bytes.truncate(at);
                bytes.extend_from_slice(&other[from..]);
            }
            _ => {
                let end = (at + self.below(16)).min(bytes.len());
                bytes.drain(at..end);
            }
        }
    }
}
