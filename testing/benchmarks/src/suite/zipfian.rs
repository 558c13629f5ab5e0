//! YCSB's key distributions (Cooper et al., "Benchmarking Cloud Serving Systems with YCSB", 2010),
//! with the Zipfian generator of Gray et al., "Quickly Generating Billion-Record Synthetic
//! Databases", 1994.

use splitmix::Random;

const THETA: f64 = 0.99;
/// The scrambled distribution draws from this many items, whatever the number of records.
const SCRAMBLED_ITEMS: u64 = 10_000_000_000;
/// The zeta function of that many items, which would take minutes to sum.
const SCRAMBLED_ZETA: f64 = 26.469_028_201_783_02;

/// Ranks from 0, where the probability of rank `r` is proportional to `1 / (r + 1)^0.99`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Zipfian {
    items: u64,
    zeta: f64,
}

impl Zipfian {
    pub fn new(items: u64) -> Zipfian {
        let mut zipfian = Zipfian {
            items: 0,
            zeta: 0.0,
        };
        (0..items).for_each(|_| zipfian.grow());
        zipfian
    }

    pub fn items(&self) -> u64 {
        self.items
    }

    /// Adds one item.
    pub fn grow(&mut self) {
        self.items += 1;
        self.zeta += (self.items as f64).powf(-THETA);
    }

    /// YCSB's "latest": the last item is the most popular.
    pub fn latest(&self, random: &mut Random) -> u64 {
        self.items - 1 - self.rank(random)
    }

    fn rank(&self, random: &mut Random) -> u64 {
        let uniform = (random.next() >> 11) as f64 / (1_u64 << 53) as f64;
        let zeta_of_two = 1.0 + 0.5_f64.powf(THETA);
        if uniform * self.zeta < zeta_of_two {
            return u64::from(uniform * self.zeta >= 1.0);
        }
        let items = self.items as f64;
        let eta = (1.0 - (2.0 / items).powf(1.0 - THETA)) / (1.0 - zeta_of_two / self.zeta);
        let rank = items * (eta * uniform - eta + 1.0).powf(1.0 / (1.0 - THETA));
        (rank as u64).min(self.items - 1)
    }
}

/// YCSB's "zipfian": the popular records are scattered over the key space.
pub(super) fn scrambled(random: &mut Random, records: u64) -> u64 {
    let all = Zipfian {
        items: SCRAMBLED_ITEMS,
        zeta: SCRAMBLED_ZETA,
    };
    hash(all.rank(random)) % records
}

/// The magnitude of the 64-bit FNV-1a hash, taken as a signed number.
pub(super) fn hash(number: u64) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let hash = number
        .to_le_bytes()
        .into_iter()
        .fold(0xcbf2_9ce4_8422_2325, step);
    (hash as i64).unsigned_abs()
}
