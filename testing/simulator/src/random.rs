//! Seeded random numbers: the only source of randomness in a simulation.

pub use platform::Random;
