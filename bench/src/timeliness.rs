//! Computes the start delays of checks from the target server's log.

use crate::wire::Record;

/// The time between consecutive checks of a target minus the interval, in ascending order.
#[must_use]
pub fn start_delays_ms(records: &[Record], interval_ms: f64) -> Vec<f64> {
    let mut checks: Vec<(u32, u64)> = records
        .iter()
        .map(|record| (record.address, record.ns))
        .collect();
    checks.sort_unstable();
    let mut delays: Vec<f64> = checks
        .windows(2)
        .filter(|pair| pair[0].0 == pair[1].0)
        .map(|pair| (pair[1].1 - pair[0].1) as f64 / 1e6 - interval_ms)
        .collect();
    delays.sort_by(f64::total_cmp);
    delays
}

/// The value below which a share `q` of `sorted` lies; NaN when there is none.
#[must_use]
pub fn quantile(sorted: &[f64], q: f64) -> f64 {
    let at = (sorted.len() as f64 * q) as usize;
    let last = sorted.len().saturating_sub(1);
    sorted.get(at.min(last)).copied().unwrap_or(f64::NAN)
}

/// The middle value; NaN when there is none.
#[must_use]
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let (low, high) = (values.len().saturating_sub(1) / 2, values.len() / 2);
    match (values.get(low), values.get(high)) {
        (Some(low), Some(high)) => f64::midpoint(*low, *high),
        _ => f64::NAN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(address: u32, ms: u64) -> Record {
        Record {
            ns: ms * 1_000_000,
            address,
        }
    }

    #[test]
    fn a_delay_is_the_gap_between_checks_of_one_target_minus_the_interval() {
        let records = [
            record(1, 0),
            record(2, 500),
            record(1, 1_010),
            record(2, 1_500),
        ];
        let delays = start_delays_ms(&records, 1_000.0);
        assert_eq!(delays, [0.0, 10.0]);
        assert_eq!(quantile(&delays, 1.0), 10.0);
    }

    #[test]
    fn the_median_of_an_even_count_is_the_mean_of_the_middle_values() {
        assert_eq!(median([3.0, 1.0]), 2.0);
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert!(median([]).is_nan());
    }
}
