//! The random number generator of all tests.

/// A seeded xorshift64* generator, which gives the same numbers on every machine. The simulation's
/// tests name seeds, so a change to the sequence means finding those again.
#[derive(Clone, Debug)]
pub struct TestRng(u64);

impl TestRng {
    /// Any seed will do. Neighbouring seeds give unrelated sequences.
    pub fn new(seed: u64) -> TestRng {
        TestRng(mix(seed.wrapping_add(0x9e37_79b9_7f4a_7c15)) | 1)
    }

    /// Returns any 64-bit number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    /// Returns a number below both `bound` and 2^53. Panics if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        (self.next_u64() >> 11) % bound
    }

    /// Returns a number in `low..high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low)
    }

    /// Returns true once in `n` calls, on average.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// Returns a number that is likely to lie at a boundary, such as a power of two.
    pub fn boundary_value(&mut self) -> u64 {
        let near = self.below(9).wrapping_sub(4);
        match self.below(6) {
            0 => near,
            1 => (1 << self.below(64)) + near % 2,
            2 => (1u64 << 32).wrapping_add(near),
            3 => (1u64 << 16).wrapping_add(near),
            4 => self.below(300),
            _ => self.next_u64(),
        }
    }
}

/// Spreads a number over all 64 bits (the finalizer of splitmix64).
pub fn mix(mut z: u64) -> u64 {
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
