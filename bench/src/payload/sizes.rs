//! Value sizes: fixed, or sampled from a distribution.

use std::fmt;
use std::str::FromStr;

use super::header::VALUE_HEADER_BYTES;
use super::random::scramble;
use crate::units::{UnitError, parse_size};

/// The number of quantiles in a `SizeTable`.
const TABLE_LEN: usize = 4096;
const MAX_VALUE_BYTES: usize = 512 << 20;
const ALLOWED: &str = "1KiB (fixed), 100..2KiB (uniform), lognormal:1KiB:0.5 (median, sigma) or mix:100=9,10KiB=1 (weighted), \
                       with sizes from 24 bytes to 512MiB";

/// A distribution of sizes in bytes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum SizeDistribution {
    Fixed(usize),
    /// Uniform between two inclusive bounds.
    Uniform(usize, usize),
    /// Log-normal with this median and sigma: many small values and few large ones. Clamped at 3 sigma.
    Lognormal(usize, f64),
    /// Pairs of size and weight.
    Mix(Vec<(usize, f64)>),
}

impl FromStr for SizeDistribution {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<SizeDistribution, UnitError> {
        let malformed =
            || UnitError::Malformed { text: text.to_owned(), kind: "record size", allowed: ALLOWED };
        let size = |text: &str| {
            parse_size(text)
                .ok()
                .filter(|bytes| (VALUE_HEADER_BYTES..=MAX_VALUE_BYTES).contains(bytes))
                .ok_or_else(malformed)
        };
        let positive = |text: &str| {
            text.parse::<f64>().ok().filter(|number| *number > 0.0 && *number <= 1e6).ok_or_else(malformed)
        };
        if let Some(rest) = text.strip_prefix("lognormal:") {
            let (median, sigma) = rest.split_once(':').ok_or_else(malformed)?;
            let (median, sigma) = (size(median)?, positive(sigma)?);
            let distribution = SizeDistribution::Lognormal(median, sigma);
            return if sigma <= 4.0 && distribution.max_size() <= MAX_VALUE_BYTES {
                Ok(distribution)
            } else {
                Err(malformed())
            };
        }
        if let Some(rest) = text.strip_prefix("mix:") {
            let part = |part: &str| {
                let (bytes, weight) = part.split_once('=').ok_or_else(malformed)?;
                Ok((size(bytes)?, positive(weight)?))
            };
            return rest.split(',').map(part).collect::<Result<_, _>>().map(SizeDistribution::Mix);
        }
        match text.split_once("..") {
            None => Ok(SizeDistribution::Fixed(size(text)?)),
            Some((low, high)) => match (size(low)?, size(high)?) {
                (low, high) if low < high => Ok(SizeDistribution::Uniform(low, high)),
                _ => Err(malformed()),
            },
        }
    }
}

impl fmt::Display for SizeDistribution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SizeDistribution::Fixed(size) => write!(f, "{size}"),
            SizeDistribution::Uniform(low, high) => write!(f, "{low}..{high}"),
            SizeDistribution::Lognormal(median, sigma) => write!(f, "lognormal:{median}:{sigma}"),
            SizeDistribution::Mix(parts) => {
                let parts: Vec<String> =
                    parts.iter().map(|(size, weight)| format!("{size}={weight}")).collect();
                write!(f, "mix:{}", parts.join(","))
            }
        }
    }
}

impl SizeDistribution {
    /// The size at `quantile` (in `0..1`).
    fn at_quantile(&self, quantile: f64) -> usize {
        match self {
            SizeDistribution::Fixed(size) => *size,
            SizeDistribution::Uniform(low, high) => low + (quantile * (high - low + 1) as f64) as usize,
            SizeDistribution::Lognormal(median, sigma) => {
                let bytes = *median as f64 * (sigma * normal_quantile(quantile).clamp(-3.0, 3.0)).exp();
                (bytes as usize).max(VALUE_HEADER_BYTES)
            }
            SizeDistribution::Mix(parts) => {
                let total: f64 = parts.iter().map(|(_, weight)| weight).sum();
                let mut rest = quantile * total;
                let part = parts.iter().find(|(_, weight)| {
                    rest -= weight;
                    rest < 0.0
                });
                part.or(parts.last()).map_or(VALUE_HEADER_BYTES, |(size, _)| *size)
            }
        }
    }

    /// The largest possible size.
    pub(crate) fn max_size(&self) -> usize {
        match self {
            SizeDistribution::Mix(parts) => parts.iter().map(|(size, _)| *size).max().unwrap_or_default(),
            other => other.at_quantile(1.0 - 1e-9),
        }
    }

    /// Precomputes evenly spaced quantiles of the distribution.
    pub(crate) fn to_table(&self) -> SizeTable {
        SizeTable(
            (0..TABLE_LEN).map(|n| self.at_quantile((n as f64 + 0.5) / TABLE_LEN as f64) as u32).collect(),
        )
    }
}

/// Maps a record's index to its size deterministically, so that a retried record keeps its size.
#[derive(Debug)]
pub(crate) struct SizeTable(Vec<u32>);

impl SizeTable {
    #[inline]
    pub(crate) fn get(&self, index: u64) -> usize {
        self.0[scramble(index) as usize % TABLE_LEN] as usize
    }
}

/// The inverse of the standard normal CDF, by bisection. The CDF is evaluated as a power series (Marsaglia,
/// "Evaluating the Normal Distribution").
fn normal_quantile(quantile: f64) -> f64 {
    let cdf = |x: f64| {
        let (mut sum, mut term, mut n) = (x, x, 3.0);
        while sum + term != sum {
            term *= x * x / n;
            sum += term;
            n += 2.0;
        }
        0.5 + sum * (-0.5 * x * x).exp() / (2.0 * std::f64::consts::PI).sqrt()
    };
    let (mut low, mut high) = (-6.0, 6.0);
    for _ in 0..50 {
        let middle = (low + high) / 2.0;
        if cdf(middle) < quantile { low = middle } else { high = middle }
    }
    (low + high) / 2.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted_samples(text: &str) -> Vec<usize> {
        let sizes = text.parse::<SizeDistribution>().expect("a distribution").to_table();
        let mut samples: Vec<usize> = (0..100_000).map(|number| sizes.get(number)).collect();
        samples.sort_unstable();
        samples
    }

    #[test]
    fn distributions_round_trip_through_their_text_form() {
        for (text, sizes) in [
            ("100", SizeDistribution::Fixed(100)),
            ("1KiB", SizeDistribution::Fixed(1024)),
            ("100..2KiB", SizeDistribution::Uniform(100, 2048)),
            ("lognormal:1KiB:0.5", SizeDistribution::Lognormal(1024, 0.5)),
            ("mix:100=9,10KiB=1", SizeDistribution::Mix(vec![(100, 9.0), (10240, 1.0)])),
        ] {
            assert_eq!(text.parse(), Ok(sizes.clone()), "{text}");
            assert_eq!(sizes.to_string().parse(), Ok(sizes), "{text}");
        }
        for bad in [
            "",
            "8",
            "1GiB",
            "100..100",
            "2k..1k",
            "lognormal:1k",
            "lognormal:1k:9",
            "mix:",
            "mix:100",
            "mix:100=0",
            "100..x",
        ] {
            let error = bad.parse::<SizeDistribution>().expect_err(bad).to_string();
            assert!(error.contains("lognormal:1KiB:0.5"), "{error}");
        }
    }

    #[test]
    fn a_uniform_distribution_covers_its_range() {
        let samples = sorted_samples("100..2KiB");
        assert!(samples[0] >= 100 && samples[0] < 110 && samples[99_999] <= 2048 && samples[99_999] > 2030);
        assert!(samples[50_000].abs_diff(1074) < 30, "{}", samples[50_000]);
    }

    #[test]
    fn a_lognormal_distribution_has_its_median_and_its_spread() {
        let samples = sorted_samples("lognormal:1KiB:0.5");
        assert!(samples[50_000].abs_diff(1024) < 20, "{}", samples[50_000]);
        // One standard deviation above the median: 1024 times e to the 0.5.
        assert!(samples[84_134].abs_diff(1688) < 50, "{}", samples[84_134]);
        assert!(
            samples[99_999] <= "lognormal:1KiB:0.5".parse::<SizeDistribution>().expect("valid").max_size()
        );
        assert!(smallest_sample("lognormal:30:2") >= VALUE_HEADER_BYTES);
    }

    fn smallest_sample(text: &str) -> usize {
        sorted_samples(text)[0]
    }

    #[test]
    fn a_mix_follows_its_weights() {
        let samples = sorted_samples("mix:100=9,10KiB=1");
        let small = samples.iter().filter(|size| **size == 100).count();
        assert!(small.abs_diff(90_000) < 1000, "{small}");
        assert_eq!("mix:100=9,10KiB=1".parse::<SizeDistribution>().expect("valid").max_size(), 10240);
    }
}
