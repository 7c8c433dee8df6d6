//! Runs every decoder on mutated inputs for some seconds. `cargo xtask fuzz` runs for minutes.

use base::Rng;
use fuzz::{TARGETS, Target, mutate};

/// Inputs per target.
const INPUTS: u64 = 10_000;

fn run_mutations(target: &Target) {
    let corpus = (target.corpus)();
    assert!(
        !corpus.is_empty(),
        "{} has nothing to start from",
        target.name
    );
    let any = |rng: &mut Rng| {
        let at = rng.below(corpus.len() as u64);
        &corpus[usize::try_from(at).expect("below a length")]
    };
    // Text parsers take much longer per input than the binary decoders.
    let is_text = corpus[0]
        .iter()
        .all(|b| b.is_ascii_graphic() || b.is_ascii_whitespace());
    for seed in 0..if is_text { INPUTS / 20 } else { INPUTS } {
        let mut rng = Rng::new(seed);
        let (one, other) = (any(&mut rng), any(&mut rng));
        let input = mutate(&mut rng, one, other);
        let ran = std::panic::catch_unwind(|| (target.run)(&input));
        assert!(
            ran.is_ok(),
            "{} panics at seed {seed}: {input:02x?}",
            target.name
        );
    }
}

#[test]
fn no_decoder_panics_whatever_the_bytes_are() {
    std::thread::scope(|scope| {
        let half = TARGETS.len().div_ceil(2);
        for targets in TARGETS.chunks(half) {
            scope.spawn(move || targets.iter().for_each(run_mutations));
        }
    });
}

#[test]
fn no_target_panics_on_its_corpus_or_on_empty_input() {
    for target in TARGETS {
        (target.corpus)()
            .iter()
            .for_each(|piece| (target.run)(piece));
        (target.run)(&[]);
    }
}
