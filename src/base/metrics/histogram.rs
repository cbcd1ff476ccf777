//! A latency histogram with fixed buckets, two per power of two.

/// The smallest bucket bound is 2^13 ns, about 8 microseconds.
const FIRST_POWER: u32 = 13;
/// The largest bucket bound is 2^36 ns, about 69 seconds.
const LAST_POWER: u32 = 36;
const BOUNDS: usize = 2 * (LAST_POWER - FIRST_POWER) as usize + 1;

/// A histogram of durations in nanoseconds. Each bound is at most 1.5 times the previous one, so
/// quantiles are accurate within that factor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Histogram {
    /// The number of durations in each bucket. The last element counts those above the largest
    /// bound.
    counts: [u64; BOUNDS + 1],
    sum_nanos: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [0; BOUNDS + 1], sum_nanos: 0 }
    }
}

impl Histogram {
    pub fn record(&mut self, nanos: u64) {
        self.counts[bucket(nanos)] += 1;
        self.sum_nanos = self.sum_nanos.saturating_add(nanos);
    }

    /// Merges another histogram into this one.
    pub fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count += more;
        }
        self.sum_nanos = self.sum_nanos.saturating_add(other.sum_nanos);
    }

    /// The number of recorded durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all recorded durations.
    pub fn sum_nanos(&self) -> u64 {
        self.sum_nanos
    }

    /// The count of each bucket, for serialization. [`Histogram::of`] is the inverse.
    pub fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Rebuilds a histogram from [`Histogram::counts`] and [`Histogram::sum_nanos`]. Returns `None`
    /// if the number of buckets differs.
    pub fn of(counts: &[u64], sum_nanos: u64) -> Option<Self> {
        Some(Self { counts: counts.try_into().ok()?, sum_nanos })
    }

    /// The durations recorded since `before`, an earlier snapshot of this histogram.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let mut since = self.clone();
        for (count, before) in since.counts.iter_mut().zip(&before.counts) {
            *count = count.saturating_sub(*before);
        }
        since.sum_nanos = since.sum_nanos.saturating_sub(before.sum_nanos);
        since
    }

    /// The quantile `part` (0 to 1) in nanoseconds, interpolated linearly within its bucket.
    /// Returns `None` if the histogram is empty.
    pub fn quantile(&self, part: f64) -> Option<u64> {
        let count = self.count();
        let wanted = (part * count as f64).ceil().max(1.0) as u64;
        let (mut below, mut from) = (0, 0);
        for (index, in_bucket) in self.counts.iter().enumerate() {
            // The overflow bucket has no upper bound, so a quantile in it is reported as the
            // largest bound.
            let to = if index < BOUNDS { bound(index) } else { from };
            if below + in_bucket >= wanted && count > 0 {
                let inside = (wanted - below) as f64 / *in_bucket as f64;
                return Some(from + ((to - from) as f64 * inside) as u64);
            }
            (below, from) = (below + in_bucket, to);
        }
        None
    }

    /// Yields each bound in nanoseconds with its cumulative count, in ascending order.
    pub fn cumulated(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut below = 0;
        self.counts[..BOUNDS].iter().enumerate().map(move |(index, count)| {
            below += count;
            (bound(index), below)
        })
    }
}

fn bucket(nanos: u64) -> usize {
    let below = nanos.saturating_sub(1);
    if below < 1 << FIRST_POWER {
        return 0;
    }
    let power = below.ilog2();
    let upper_half = (below >> (power - 1)) & 1;
    let bucket = 2 * (power - FIRST_POWER) as usize + upper_half as usize + 1;
    bucket.min(BOUNDS)
}

fn bound(bucket: usize) -> u64 {
    // In multiples of half the first bound, the bounds are 2, 3, 4, 6, 8, 12 and so on.
    let (doublings, upper_half) = (bucket / 2, bucket as u64 % 2);
    (2 + upper_half) << doublings << (FIRST_POWER - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_counted_below_the_first_bound_that_reaches_it() {
        let bounds: Vec<u64> = Histogram::default().cumulated().map(|(bound, _)| bound).collect();
        assert_eq!(bounds[..5], [8_192, 12_288, 16_384, 24_576, 32_768]);
        assert_eq!(bounds.last(), Some(&(1 << 36)));
        let durations = bounds.iter().flat_map(|bound| [bound - 1, *bound, bound + 1]);
        for nanos in durations.chain([0, 1, u64::MAX]) {
            let expected = bounds.iter().position(|bound| nanos <= *bound).unwrap_or(BOUNDS);
            assert_eq!(bucket(nanos), expected, "{nanos}");
        }
    }

    #[test]
    fn quantiles_lie_where_the_durations_do() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.quantile(0.5), None);
        (1..=1000).for_each(|micros| histogram.record(micros * 1000));
        for (part, expected) in [(0.0, 1_000), (0.5, 500_000), (0.99, 990_000), (1.0, 1_000_000)] {
            let found = histogram.quantile(part).unwrap() as f64 / f64::from(expected);
            assert!((0.9..=1.1).contains(&found), "{part}: {found}");
        }
        let before = histogram.clone();
        histogram.record(u64::MAX);
        let since = histogram.since(&before);
        assert_eq!((since.count(), since.quantile(0.5)), (1, Some(1 << 36)));
        let again = Histogram::of(since.counts(), since.sum_nanos());
        assert_eq!(again, Some(since));
        assert_eq!(Histogram::of(&[1, 2], 3), None);
    }

    #[test]
    fn what_is_above_every_bound_is_counted_too() {
        let mut histogram = Histogram::default();
        histogram.record(u64::MAX);
        histogram.record(10_000);
        assert_eq!(histogram.count(), 2);
        assert_eq!(histogram.cumulated().last(), Some((1 << 36, 1)));
        assert_eq!(histogram.cumulated().nth(1), Some((12_288, 1)));
        assert_eq!(histogram.sum_nanos(), u64::MAX);
    }
}
