//! Draws message rates as SVG sparklines and charts.

use std::fmt::Write as _;

use oncue_core::time::Timestamp;

use super::rates::{Point, Window};

/// The width and height of a sparkline in a table row.
pub(super) const SMALL: (f64, f64) = (96.0, 20.0);

/// The width and height of the SVG chart shown by browsers without JavaScript.
const LARGE: (f64, f64) = (600.0, 90.0);

/// The SVG paths and latest values of three rates: messages in, messages out and failed attempts.
#[derive(Debug)]
pub(super) struct Spark {
    pub(super) put: String,
    pub(super) left: String,
    pub(super) put_rate: String,
    pub(super) left_rate: String,
    pub(super) failed: String,
    pub(super) failed_rate: String,
    pub(super) most: String,
}

impl Spark {
    /// Draws the samples with the newest on the right. Returns `None` if there are no samples.
    pub(super) fn of(points: &[Point], size: (f64, f64), window: Window) -> Option<Self> {
        let last = *points.last()?;
        let rates = points
            .iter()
            .flat_map(|point| [point.put_rate(), point.left_rate(), point.failed_rate()]);
        let most = rates.fold(0.0, f64::max);
        let line =
            |rate: fn(Point) -> f64| line(points, rate, most, (last.time, window.millis()), size);
        Some(Self {
            put: line(Point::put_rate),
            left: line(Point::left_rate),
            put_rate: written(last.put_rate()),
            left_rate: written(last.left_rate()),
            failed: if points.iter().any(|point| point.failed > 0) {
                line(Point::failed_rate)
            } else {
                String::new()
            },
            failed_rate: written(last.failed_rate()),
            most: written(most),
        })
    }
}

/// A full-size rate chart, with an SVG fallback and the data for the interactive version.
#[derive(Debug)]
pub(super) struct Chart {
    pub(super) spark: Spark,
    pub(super) points: String,
    pub(super) is_day: bool,
    pub(super) seconds: u64,
    pub(super) width: f64,
    pub(super) height: f64,
}

impl Chart {
    /// Builds the chart for a time range. Returns `None` if there are no samples.
    pub(super) fn of(window: Window, points: impl FnOnce(Window) -> Vec<Point>) -> Option<Self> {
        let points = &points(window);
        Some(Self {
            spark: Spark::of(points, LARGE, window)?,
            is_day: window == Window::Day,
            seconds: window.millis() / 1_000,
            points: columns(points),
            width: LARGE.0,
            height: LARGE.1,
        })
    }
}

/// Formats a rate to about two significant digits.
fn written(rate: f64) -> String {
    if rate > 0.0 && rate < 0.1 {
        format!("{rate:.3}")
    } else if rate > 0.0 && rate < 9.95 {
        format!("{rate:.1}")
    } else {
        format!("{rate:.0}")
    }
}

fn line(
    points: &[Point],
    rate: fn(Point) -> f64,
    most: f64,
    (now, span): (Timestamp, u64),
    (width, height): (f64, f64),
) -> String {
    let mut path = String::new();
    for (number, point) in points.iter().enumerate() {
        let age = now.since(point.time).min(span);
        let x = width - width * age as f64 / span as f64;
        let share = if most > 0.0 { rate(*point) / most } else { 0.0 };
        // A margin of one unit at the top and bottom keeps the line from being clipped.
        let y = height - 1.0 - share * (height - 2.0);
        let mark = if number == 0 { 'M' } else { 'L' };
        // Writing to a `String` cannot fail.
        let _ = write!(path, "{mark}{x:.1} {y:.1}");
    }
    path
}

/// Encodes the samples as JSON for the script that draws the chart. There are five arrays: times in
/// seconds, put rates, removal rates, failure rates and queue depths.
fn columns(points: &[Point]) -> String {
    let list = |value: &dyn Fn(&Point) -> String| {
        let values: Vec<String> = points.iter().map(value).collect();
        format!("[{}]", values.join(","))
    };
    format!(
        "[{},{},{},{},{}]",
        list(&|point| (point.time.0 / 1_000).to_string()),
        list(&|point| format!("{:.3}", point.put_rate())),
        list(&|point| format!("{:.3}", point.left_rate())),
        list(&|point| format!("{:.3}", point.failed_rate())),
        list(&|point| point.depth.to_string()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_at_the_right_and_its_highest_point_at_the_top() {
        assert!(Spark::of(&[], SMALL, Window::Minutes).is_none());
        let point = |time, put| Point {
            time: Timestamp(time),
            span: 5_000,
            put,
            left: 0,
            failed: 0,
            depth: put,
        };
        let points = [point(0, 50), point(300_000, 0)];
        let spark = Spark::of(&points, SMALL, Window::Minutes).expect("two points");
        assert_eq!(spark.put, "M48.0 1.0L96.0 19.0");
        assert_eq!(spark.left, "M48.0 19.0L96.0 19.0");
        assert_eq!((spark.put_rate.as_str(), spark.most.as_str()), ("0", "10"));
        assert_eq!(
            columns(&points),
            "[[0,300],[10.000,0.000],[0.000,0.000],[0.000,0.000],[50,0]]"
        );
    }
}
