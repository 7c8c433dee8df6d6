//! Minimizes a failing list of faults.

/// Returns the shortest sublist found for which `fails` still holds. Removes halves first, then
/// smaller parts (Zeller's ddmin, without complements). Returns `list` unchanged if `fails` does
/// not hold for it.
pub fn cut_down<T: Clone>(list: &[T], mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut minimal = list.to_vec();
    if !fails(&minimal) {
        return minimal;
    }
    let mut size = minimal.len().max(1);
    while size > 0 {
        let mut from = 0;
        while from < minimal.len() {
            let mut fewer = minimal.clone();
            fewer.drain(from..(from + size).min(minimal.len()));
            if fails(&fewer) {
                minimal = fewer;
            } else {
                from += size;
            }
        }
        size /= 2;
    }
    minimal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_elements_that_cause_the_failure_remain() {
        let list: Vec<u32> = (0..100).collect();
        let minimal = cut_down(&list, |l| l.contains(&17) && l.contains(&80));
        assert_eq!(minimal, [17, 80]);
    }

    #[test]
    fn a_list_that_does_not_fail_is_unchanged() {
        assert_eq!(cut_down(&[1, 2], |_| false), [1, 2]);
    }
}
