//! The axis of response times, which always reaches the slowest check.

use serde::Serialize;

use super::line::Line;

/// If the slowest check exceeds this multiple of the median, a linear axis would flatten the median.
const LINEAR_RATIO_MAX: f64 = 20.0;
/// The lowest response time that a logarithmic axis distinguishes, in milliseconds.
const LOWEST: f64 = 0.1;
/// The units for long runs of jobs, in milliseconds. An axis uses the first of which it spans four.
const LONG_UNITS: [(f64, &str); 2] = [(3_600_000.0, "h"), (60_000.0, "min")];

#[derive(Serialize)]
pub(super) struct Axis {
    pub(super) is_logarithmic: bool,
    /// In ascending order. The first and the last are the ends of the axis.
    pub(super) ticks: Vec<f64>,
    /// One of [`LONG_UNITS`], if the ticks are its multiples.
    #[serde(skip)]
    unit: Option<(f64, &'static str)>,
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
        let unit = LONG_UNITS
            .into_iter()
            .find(|(size, _)| highest >= 4.0 * size);
        let size = unit.map_or(1.0, |(size, _)| size);
        let step = size * round_up(highest.max(0.4) / size / 4.0, &[1.0, 2.0, 5.0]);
        let count = (highest / step).ceil().max(1.0) as u32;
        Self {
            is_logarithmic: false,
            ticks: (0..=count).map(|tick| step * f64::from(tick)).collect(),
            unit,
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
            unit: None,
        }
    }

    pub(super) fn label(&self, tick: f64) -> String {
        let tick = (tick * 10.0).round() / 10.0;
        match self.unit {
            Some((size, name)) => format!("{} {name}", tick / size),
            None if tick >= 1_000.0 => format!("{} s", tick / 1_000.0),
            None => format!("{tick} ms"),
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
