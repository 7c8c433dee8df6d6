//! The axis of response times, which always reaches the slowest check.

use serde::Serialize;

use super::line::Line;

/// If the slowest check exceeds this multiple of the median, a linear axis would flatten the median.
const LINEAR_RATIO_MAX: f64 = 20.0;
/// The lowest response time that a logarithmic axis distinguishes, in milliseconds.
const LOWEST: f64 = 0.1;

#[derive(Serialize)]
pub(super) struct Axis {
    pub(super) is_logarithmic: bool,
    /// In ascending order. The first and the last are the ends of the axis.
    pub(super) ticks: Vec<f64>,
}

impl Axis {
    pub(super) fn of(lines: &[Line]) -> Self {
        let points = || lines.iter().flat_map(|line| &line.runs).flatten();
        let highest = points().map(|point| point.slowest).fold(0.0, f64::max);
        let lowest = points().map(|point| point.median).fold(highest, f64::min);
        let lowest = lowest.max(LOWEST);

        if highest > lowest * LINEAR_RATIO_MAX {
            Self::logarithmic(lowest, highest)
        } else {
            Self::linear(highest)
        }
    }

    fn linear(highest: f64) -> Self {
        let step = round_up(highest.max(0.4) / 4.0, &[1.0, 2.0, 5.0]);
        let count = (highest / step).ceil().max(1.0) as u32;
        Self {
            is_logarithmic: false,
            ticks: (0..=count).map(|tick| step * f64::from(tick)).collect(),
        }
    }

    fn logarithmic(lowest: f64, highest: f64) -> Self {
        let top = round_up(highest, &[1.0, 3.0]);
        let first = lowest.log10().floor() as i32;
        let powers = (first..).map(|exponent| 10_f64.powi(exponent));

        let mut ticks = Vec::from_iter(powers.take_while(|power| *power < top * 0.99));
        ticks.push(top);
        Self {
            is_logarithmic: true,
            ticks,
        }
    }

    /// The height of `value`, from 0 at the bottom to 1 at the top.
    pub(super) fn share(&self, value: f64) -> f64 {
        let bottom = self.ticks[0];
        let top = self.ticks[self.ticks.len() - 1];
        if self.is_logarithmic {
            (value.max(bottom) / bottom).log(top / bottom)
        } else {
            value / top
        }
    }
}

/// The next number that is a power of ten, multiplied by one of `factors`.
fn round_up(value: f64, factors: &[f64]) -> f64 {
    let power = 10_f64.powf(value.log10().floor());
    let factor = factors.iter().find(|factor| *factor * power >= value);
    factor.unwrap_or(&10.0) * power
}
