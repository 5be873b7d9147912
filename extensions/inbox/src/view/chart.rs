//! The geometry of the charts on the Insights page.
//!
//! All coordinates are percentages of the plot, from its top left corner. The SVG has no `viewBox`,
//! so it fills any width while its labels keep their size.

use approval_api::proto::v1alpha::DayStats;
use approval_core::approval::category::Category;
use approval_display::stats::count;
use jiff::civil::Date;

/// Decisions take from seconds to days, so their axis is logarithmic.
const TIME_TICKS: [(i64, &str); 9] = [
    (1, "1 s"),
    (10, "10 s"),
    (60, "1 min"),
    (600, "10 min"),
    (3_600, "1 h"),
    (21_600, "6 h"),
    (86_400, "1 day"),
    (604_800, "7 days"),
    (31_622_400, "1 year"),
];

/// The maximum number of dates below a chart. More would overlap on a phone.
const MAX_DATE_LABELS: usize = 5;

/// The longest period with large marks. With more days, the marks would merge.
const MAX_DAYS_WITH_LARGE_MARKS: usize = 45;

#[derive(Debug, Default)]
pub(crate) struct Chart {
    /// The alternative text for screen readers.
    pub(crate) label: &'static str,
    pub(crate) x_ticks: Vec<(f64, String)>,
    pub(crate) y_ticks: Vec<(f64, String)>,
    pub(crate) marks: Vec<Mark>,
}

#[derive(Debug)]
pub(crate) struct Mark {
    pub(crate) class: String,
    pub(crate) shape: Shape,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Shape {
    Bar {
        x: f64,
        y: f64,
        width: f64,
        height: f64,
    },
    Line {
        x1: f64,
        y1: f64,
        x2: f64,
        y2: f64,
    },
    /// The radius is in pixels.
    Dot {
        x: f64,
        y: f64,
        radius: f64,
    },
}

/// `3 Dec`
fn short_date(day: &DayStats) -> String {
    day.date.parse::<Date>().map(|date| date.strftime("%-d %b").to_string()).unwrap_or_default()
}

/// The middle of a day's column.
fn centre(index: usize, days: &[DayStats]) -> f64 {
    100.0 * (index as f64 + 0.5) / days.len() as f64
}

impl Chart {
    fn new(label: &'static str, days: &[DayStats]) -> Self {
        let dates = days.iter().enumerate().step_by(days.len().div_ceil(MAX_DATE_LABELS).max(1));
        let x_ticks = dates.map(|(index, day)| (centre(index, days), short_date(day))).collect();
        Self { label, x_ticks, ..Self::default() }
    }

    /// Stacked bars.
    pub(crate) fn requests(days: &[DayStats]) -> Self {
        let label = "Bar chart of requests per day by outcome. The table below has the figures.";
        let mut chart = Self::new(label, days);

        let most = days.iter().filter_map(|day| day.stats).map(|stats| stats.requests).max();
        let most = i64::from(most.unwrap_or(0).max(1));
        let step = tick_step(most);
        let ticks = (most + step - 1) / step;
        let top = ticks * step;
        for tick in 0..=ticks {
            let count = tick * step;
            chart.y_ticks.push((100.0 - bar_height(count, top), count.to_string()));
        }

        let width = 80.0 / days.len() as f64;
        for (index, day) in days.iter().enumerate() {
            let x = centre(index, days) - width / 2.0;
            let mut y = 100.0;
            let stats = day.stats.unwrap_or_default();
            let counts = Category::OUTCOMES.map(|outcome| (outcome, count(&stats, outcome)));
            for (outcome, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
                let height = bar_height(count.into(), top);
                y -= height;
                let shape = Shape::Bar { x, y, width, height };
                chart.marks.push(Mark { class: outcome.as_str().to_owned(), shape });
            }
        }
        chart
    }

    /// Two lines, with gaps for the days without a decision.
    pub(crate) fn decision_times(days: &[DayStats]) -> Self {
        let label =
            "Line chart of the time to a decision per day. The table below has the figures.";
        let mut chart = Self::new(label, days);

        let p90: Vec<_> = days.iter().map(|day| Some(day.stats?.decision_p90?.seconds)).collect();
        let median: Vec<_> =
            days.iter().map(|day| Some(day.stats?.decision_median?.seconds)).collect();

        let longest = p90.iter().flatten().copied().max().unwrap_or(0);
        let top = TIME_TICKS.iter().position(|(seconds, _)| *seconds >= longest);
        let top = top.unwrap_or(TIME_TICKS.len() - 1).max(2);
        let (top_seconds, _) = TIME_TICKS[top];
        for &(seconds, text) in &TIME_TICKS[..=top] {
            chart.y_ticks.push((logarithmic_y(seconds, top_seconds), text.to_owned()));
        }

        let radius = if days.len() <= MAX_DAYS_WITH_LARGE_MARKS { 3.0 } else { 1.5 };
        for (class, series) in [("p90", p90), ("median", median)] {
            let points: Vec<_> = series
                .into_iter()
                .enumerate()
                .map(|(index, seconds)| {
                    Some((centre(index, days), logarithmic_y(seconds?, top_seconds)))
                })
                .collect();
            chart.add_line(class, &points, radius);
        }
        chart
    }

    /// Draws a dot for each point, and connects neighbouring points. `None` leaves a gap.
    fn add_line(&mut self, class: &str, points: &[Option<(f64, f64)>], radius: f64) {
        let lines = points.windows(2).filter_map(|pair| {
            let (x1, y1) = pair[0]?;
            let (x2, y2) = pair[1]?;
            Some(Shape::Line { x1, y1, x2, y2 })
        });
        let dots = points.iter().flatten().map(|&(x, y)| Shape::Dot { x, y, radius });
        self.marks.extend(lines.chain(dots).map(|shape| Mark { class: class.to_owned(), shape }));
    }
}

/// The smallest round number that reaches `max_count` in four steps.
fn tick_step(max_count: i64) -> i64 {
    let mut steps = (0..10).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_i64.pow(power)));
    steps.find(|step| 4 * step >= max_count).unwrap_or(max_count)
}

fn bar_height(count: i64, top_count: i64) -> f64 {
    100.0 * count as f64 / top_count as f64
}

fn logarithmic_y(seconds: i64, top_seconds: i64) -> f64 {
    let share = (seconds.max(1) as f64).ln() / (top_seconds as f64).ln();
    100.0 * (1.0 - share.min(1.0))
}

#[cfg(test)]
mod tests {
    use approval_api::proto::v1alpha::Stats;
    use prost_types::Duration;

    use super::*;

    fn day(stats: Stats) -> DayStats {
        DayStats { date: "2026-12-03".to_owned(), stats: Some(stats) }
    }

    #[test]
    fn bars_are_stacked_on_a_round_scale() {
        let busy = Stats { requests: 15, approved: 12, denied: 3, ..Stats::default() };
        let chart = Chart::requests(&[day(Stats::default()), day(busy)]);
        let ticks: Vec<&str> = chart.y_ticks.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(ticks, ["0", "5", "10", "15"]);
        let bars: Vec<_> = chart.marks.iter().map(|mark| (&*mark.class, &mark.shape)).collect();
        let bar = |y, height| Shape::Bar { x: 55.0, y, width: 40.0, height };
        assert_eq!(bars, [("approved", &bar(20.0, 80.0)), ("denied", &bar(0.0, 20.0))]);
    }

    #[test]
    fn line_has_a_gap_where_nothing_was_decided() {
        let days = [Some(0), None, Some(60), Some(60)].map(|seconds| {
            let time = seconds.map(|seconds| Duration { seconds, nanos: 0 });
            day(Stats { decision_median: time, decision_p90: time, ..Stats::default() })
        });
        let marks = Chart::decision_times(&days).marks;
        let median = marks.iter().filter(|mark| mark.class == "median").map(|mark| &mark.shape);
        let dot = |x, y| Shape::Dot { x, y, radius: 3.0 };
        let line = Shape::Line { x1: 62.5, y1: 0.0, x2: 87.5, y2: 0.0 };
        assert!(median.eq(&[line, dot(12.5, 100.0), dot(62.5, 0.0), dot(87.5, 0.0)]));
    }
}
