//! Progress of a run, redrawn every second on a terminal.

use std::io::{self, IsTerminal as _, Write as _};

use super::summary::count;
use crate::cli::screen::{self, Size};
use crate::load::Workload;
use crate::load::report::{Moment, milliseconds};

/// Maximum number of seconds shown in a latency sparkline.
const HISTORY: usize = 60;
/// Terminal columns taken by the text to the left of a sparkline.
const LATENCY_COLUMNS: usize = 59;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Progress display on stderr, redrawn every second. Prints nothing unless stderr is a terminal.
#[derive(Debug)]
pub(super) struct Live {
    is_terminal: bool,
    headline: String,
    seconds: u64,
    consumes: bool,
    history: Vec<Moment>,
    errors: u64,
    /// Number of lines last drawn, which the next draw overwrites.
    lines: usize,
}

impl Live {
    pub(super) fn new(name: &str, workload: &Workload) -> Self {
        Self {
            is_terminal: io::stderr().is_terminal(),
            headline: name.to_owned(),
            seconds: workload.duration.as_secs(),
            consumes: workload.groups > 0,
            history: Vec::new(),
            errors: 0,
            lines: 0,
        }
    }

    /// Records the figures of a completed second and redraws the display.
    pub(super) fn show(&mut self, moment: &Moment) {
        self.errors += moment.errors;
        self.history.drain(..self.history.len().saturating_sub(HISTORY));
        self.history.push(moment.clone());
        if self.is_terminal {
            let size = Size::of(io::stderr());
            self.draw(&self.text(size.columns), size);
        }
    }

    fn draw(&mut self, text: &str, size: Size) {
        let (text, lines) = size.fit(text);
        // The run must clean up even if the terminal is gone.
        _ = write!(
            io::stderr(),
            "{}{text}",
            screen::up(core::mem::replace(&mut self.lines, lines))
        );
    }

    fn text(&self, columns: usize) -> String {
        let Some(now) = self.history.last() else { return String::new() };
        let headline = &self.headline;
        let mut text = match now.second {
            ..0 => format!("{headline}: warming up\n"),
            second if second >= self.seconds as i64 => {
                format!("{headline}: waiting for the last responses\n")
            }
            second => format!("{headline}: {} of {} s\n", second + 1, self.seconds),
        };
        let mb = |bytes: u64| bytes as f64 / 1e6;
        text += &format!(
            "  produced    {:>8.1} MB/s  {:>12} records/s\n",
            mb(now.acknowledged.bytes),
            count(now.acknowledged.records)
        );
        if self.consumes {
            text += &format!(
                "  consumed    {:>8.1} MB/s  {:>12} records behind\n",
                mb(now.consumed.bytes),
                count(now.behind.max(0).unsigned_abs())
            );
        }
        let bars = columns.saturating_sub(LATENCY_COLUMNS).min(HISTORY);
        text += &self.latency("acknowledged", bars, |moment| moment.ack_ms);
        if self.consumes {
            text += &self.latency("end to end", bars, |moment| moment.end_to_end_ms);
        }
        text += &format!("  errors      {:>8}\n", self.errors);
        text += &format!("  CPU cores   {:>8.2} generator", now.generator_cpu);
        text += &now.broker_cpu.map_or("\n".into(), |cpu| format!(", {cpu:.2} broker\n"));
        text
    }

    /// Formats the last second's latencies, followed by a sparkline of recent p99 values.
    fn latency(&self, name: &str, bars: usize, of: fn(&Moment) -> [f64; 3]) -> String {
        let [p50, p99, max] = self.history.last().map_or([0.0; 3], of).map(milliseconds);
        let from = self.history.len().saturating_sub(bars);
        let bars = sparkline(self.history[from..].iter().map(|moment| of(moment)[1]));
        format!("  {name:<12}{p50:>8} p50  {p99:>8} p99  {max:>8} max ms  {bars}\n")
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        if self.is_terminal {
            self.draw("", Size::of(io::stderr()));
        }
    }
}

/// Draws the values as bars on a logarithmic scale between their minimum and maximum.
fn sparkline(values: impl Iterator<Item = f64> + Clone) -> String {
    let positive = values.clone().filter(|value| *value > 0.0).map(f64::ln);
    let (least, most) = positive
        .fold((f64::MAX, f64::MIN), |(least, most), value| (least.min(value), most.max(value)));
    // The scale spans at least a factor of two, so that small variations do not look like spikes.
    let range = (most - least).max(core::f64::consts::LN_2);
    let bar = |value: f64| {
        let height = (value.ln() - least) / range * (BARS.len() - 1) as f64;
        if value > 0.0 { BARS[(height.round() as usize).min(BARS.len() - 1)] } else { ' ' }
    };
    values.map(bar).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_fits_on_a_narrow_terminal() {
        let workload = crate::load::Workload { groups: 1, ..workload() };
        let mut live = Live::new("at 1000 records/s", &workload);
        live.is_terminal = false;
        for second in 0..200 {
            let ack_ms = [12.3, 1234.5, 12_345.0];
            live.show(&Moment { second, ack_ms, end_to_end_ms: ack_ms, ..Default::default() });
        }
        let text = live.text(80);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(text.contains("▁"), "{text}");
    }

    fn workload() -> Workload {
        let load = super::super::options::LoadOptions::default();
        load.workload(load.pace()).unwrap()
    }

    #[test]
    fn bars_grow_with_the_logarithm() {
        let bars = sparkline([1.0, 0.0, 10.0, 100.0, 100.0].into_iter());
        assert_eq!(bars, "▁ ▅██");
        assert_eq!(sparkline([5.0, 5.1].into_iter()), "▁▁");
        assert_eq!(sparkline([0.0].into_iter()), " ");
    }
}
