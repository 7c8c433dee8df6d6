//! Distinguishes a generated key from words and numbers, in a segment of a URL's path.
//!
//! The test is a guess. It also accepts hashes and random IDs, because they have the same form.

/// Shorter keys cannot be distinguished from IDs and abbreviations.
const LENGTH_MIN: usize = 16;
/// A timestamp such as `20260105T100000Z` has three.
const SWITCHES_MIN: usize = 4;
/// A run of this length is judged by its vowels too.
const LONG_RUN: usize = 20;
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

/// Whether `segment` has a UUID, or at least 16 letters and digits that look random.
#[must_use]
pub fn is_key(segment: &str) -> bool {
    if segment.len() < LENGTH_MIN {
        return false;
    }
    let runs = Vec::from_iter(runs(segment));
    // One switch is common in names, as in `oauth2` and `sha256`.
    let mixed = runs.iter().filter(|run| switches(run) > 1);
    let length: usize = mixed.clone().map(|run| run.len()).sum();
    let count: usize = mixed.map(|run| switches(run)).sum();

    length >= LENGTH_MIN && count >= SWITCHES_MIN
        || runs.iter().any(|run| lacks_vowels(run))
        || runs.windows(UUID_GROUPS.len()).any(is_uuid)
}

/// The runs of ASCII letters and digits. A percent-encoded byte separates two runs.
fn runs(segment: &str) -> impl Iterator<Item = &[u8]> {
    let parts = segment.split('%').enumerate();
    let parts = parts.map(|(at, part)| part.get(if at == 0 { 0 } else { 2 }..).unwrap_or(part));
    parts.flat_map(|part| part.as_bytes().split(|byte| !byte.is_ascii_alphanumeric()))
}

/// How often `run` switches between letters and digits, or to a capital that begins no word.
fn switches(run: &[u8]) -> usize {
    let begins_word = |at: usize| {
        let next = run.get(at + 1..at + 3);
        next.is_some_and(|next| next.iter().all(u8::is_ascii_lowercase))
    };
    let is_switch = |&at: &usize| {
        let before = run[at - 1];
        before.is_ascii_digit() != run[at].is_ascii_digit()
            || before.is_ascii_lowercase() && run[at].is_ascii_uppercase() && !begins_word(at)
    };
    (1..run.len()).filter(is_switch).count()
}

/// Whether `run` is long, is not mainly a number, and has too few vowels to be words.
fn lacks_vowels(run: &[u8]) -> bool {
    let letters = run.iter().filter(|byte| byte.is_ascii_alphabetic());
    let is_vowel = |byte: &&u8| b"aeiouy".contains(&byte.to_ascii_lowercase());
    run.len() >= LONG_RUN
        && letters.clone().count() * 3 >= run.len()
        && letters.filter(is_vowel).count() * 4 < run.len()
}

fn is_uuid(runs: &[&[u8]]) -> bool {
    let mut groups = runs.iter().zip(UUID_GROUPS);
    groups.all(|(run, length)| run.len() == length && run.iter().all(u8::is_ascii_hexdigit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_common_services_are_recognized() {
        for segment in [
            "bot7301945528:AAGk2vRq8LmZx0TnB4yWc7HsUe1oPdJf5iA",
            "q7ZtLw2KpXv9RbN4mYc8HdSa",
            "XXXXXXXXXXXXXXXXXXXXXXXX",
            "Vb3-k_9QxTz1LmPa7RwYc2HnUe5JdKs8GfOi4-ZtBq6XyNv0MrCl_WhEu1AjDo9SgIp3",
            "9aa3d95b3bc440fa88ea12eaa4456161",
            "0123456789abcdef0123456789abcdef",
            "11111111-2222-3333-4444-555555555555",
            "eyJhbGciOiJub25lIn0.eyJzdWIiOiJtZSJ9.",
            "c2VjcmV0LW9mLXRoZS1ib3Q%3D",
            "${KEY:-q7ZtLw2KpXv9RbN4mYc8HdSa}",
        ] {
            assert!(is_key(segment), "{segment}");
        }
    }

    #[test]
    fn words_numbers_and_dates_are_not_keys() {
        for segment in [
            "2026-01-05-how-we-scaled-postgres",
            "getUserAccountStatusForRegion",
            "datenschutzerklaerung",
            "healthcheckstatusreport",
            "k8s-prod-e2e-cluster-oauth2-ipv6-sha256",
            "roundsman-0.6.0-x86_64-unknown-linux-gnu.tar.gz",
            "main.3f9a1c2b.chunk.js",
            "backup_20260105T100000Z.sql",
            "1093847561029384756123",
            "%D0%BF%D1%80%D0%BE%D0%B2%D0%B5%D1%80%D0%BA%D0%B0",
            "Annual%20Report%202026%20Q1.pdf",
            "bot${TELEGRAM_BOT_TOKEN}",
            "überprüfungsübersicht%ü",
        ] {
            assert!(!is_key(segment), "{segment}");
        }
    }

    #[test]
    fn nearly_all_random_keys_are_recognized() {
        let base64 = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_";
        let mut state = 0;
        // The size of the alphabet, the length, and how many of 1,000 keys may be missed.
        for (size, length, missed_max) in [(16, 32, 0), (36, 32, 2), (62, 24, 5), (64, 32, 5)] {
            let mut letter = || {
                state += 1_u64;
                char::from(base64[(base::hash64(&state.to_le_bytes()) % size) as usize])
            };
            let keys = (0..1_000).map(|_| String::from_iter((0..length).map(|_| letter())));
            let missed = Vec::from_iter(keys.filter(|key| !is_key(key)));
            assert!(missed.len() <= missed_max, "{missed:?}");
        }
    }
}
