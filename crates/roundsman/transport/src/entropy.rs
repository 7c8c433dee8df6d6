//! Random bytes from the kernel, for keys, nonces and session IDs.

/// Panics if the kernel provides no randomness: a node must not run with predictable nonces.
pub(crate) fn fill(bytes: &mut [u8]) {
    getrandom::fill(bytes).expect("the kernel provides random bytes");
}

pub(crate) fn nonzero_u64() -> u64 {
    loop {
        let mut bytes = [0; 8];
        fill(&mut bytes);
        let nonzero_u64 = u64::from_le_bytes(bytes);
        if nonzero_u64 != 0 {
            return nonzero_u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_random() {
        assert_ne!(nonzero_u64(), nonzero_u64());
        let mut bytes = [0; 24];
        fill(&mut bytes);
        assert_ne!(bytes, [0; 24]);
    }
}
