//! Runs jobs on a bounded number of threads.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread;

/// The number of cores that this process may use.
pub(crate) fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Applies `job` to each item, `at_once` at a time. Items start in order, and the results have the
/// same order.
pub(crate) fn map<T: Send, R: Send>(
    items: Vec<T>,
    at_once: usize,
    job: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    const NOT_POISONED: &str = "no job runs while the lock is held";
    let queue = Mutex::new(items.into_iter().enumerate());
    let results = Mutex::new(BTreeMap::new());
    let next = || queue.lock().expect(NOT_POISONED).next();
    let work = || {
        while let Some((index, item)) = next() {
            let result = job(item);
            results.lock().expect(NOT_POISONED).insert(index, result);
        }
    };
    thread::scope(|scope| {
        for _ in 0..at_once {
            scope.spawn(work);
        }
    });
    let results = results.into_inner().expect(NOT_POISONED);
    results.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_results_keep_their_order() {
        let all: Vec<u64> = (0..100).collect();
        let actual = map(all.clone(), 3, |n| n * n);
        assert_eq!(actual, all.iter().map(|n| n * n).collect::<Vec<_>>());
    }
}
