//! What the target server and the benchmarks share: ports, addresses, the clock and log records.

use std::net::Ipv4Addr;

pub const TARGET_PORT: u16 = 18_080;
/// The UDP port on which the target server receives commands.
pub const CONTROL_PORT: u16 = 18_081;

/// The kernel's monotonic clock in nanoseconds: the same in every process.
#[must_use]
pub fn now_ns() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let (seconds, nanos) = (time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs());
    seconds * 1_000_000_000 + nanos
}

/// The address of the `index`-th target: 127.1.0.1 upward, each a target of its own.
#[must_use]
pub fn address(index: u32) -> Ipv4Addr {
    Ipv4Addr::from(0x7f01_0001 + index)
}

/// Whether the `index`-th target belongs to an evenly spread share of `tenths` tenths.
#[must_use]
pub const fn is_in_tenths(index: u32, tenths: u32) -> bool {
    index % 10 < tenths
}

/// One request that reached a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// The time, on the monotonic clock.
    pub ns: u64,
    pub address: u32,
}

impl Record {
    pub const SIZE: usize = 12;

    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::SIZE] {
        let mut bytes = [0; Self::SIZE];
        bytes[..8].copy_from_slice(&self.ns.to_le_bytes());
        bytes[8..].copy_from_slice(&self.address.to_le_bytes());
        bytes
    }

    #[must_use]
    pub fn from_bytes(bytes: [u8; Self::SIZE]) -> Self {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = bytes;
        Self {
            ns: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            address: u32::from_le_bytes([i, j, k, l]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_survives_encoding() {
        let record = Record {
            ns: 0x0102_0304_0506_0708,
            address: 0x7f01_0001,
        };
        assert_eq!(Record::from_bytes(record.to_bytes()), record);
    }

    #[test]
    fn each_target_has_its_own_address() {
        assert_eq!(address(0).to_string(), "127.1.0.1");
        assert_eq!(address(99_999).to_string(), "127.2.134.160");
    }
}
