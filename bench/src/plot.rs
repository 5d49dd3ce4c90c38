//! Plots as SVG: lines with markers, or bars.
//!
//! Invariant: series differ by marker and dash, not only by colour, so that a plot can be read in black and white.

use std::ops::Range;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use plotters::coord::Shift;
use plotters::coord::combinators::{BindKeyPoints, WithKeyPoints};
use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::element::{DashedPathElement, DynElement, IntoDynElement as _};
use plotters::prelude::*;
use tercet_testbed::owned::beginning;

use crate::report::Report;

/// Small, so that letters stay readable when a page shrinks the picture to the width of a phone.
const SIZE: (u32, u32) = (500, 350);
const LETTERS: (&str, u32) = ("sans-serif", 14);
const COLOURS: [RGBColor; 4] =
    [RGBColor(31, 95, 160), RGBColor(190, 74, 20), RGBColor(20, 20, 20), RGBColor(20, 122, 80)];
/// Length of a dash and of the gap behind it, in pixels; a line without gaps comes first.
const DASHES: [(i32, i32); 4] = [(1, 0), (7, 4), (2, 4), (12, 4)];
const MARKER: i32 = 4;
/// Where the legend begins.
const LEGEND_LEFT: i32 = 14;
/// Height of a line of the legend, and the width that a letter takes at most.
const LEGEND_LINE: i32 = 20;
const LETTER_WIDTH: i32 = 8;
/// The width of the vertical axis's name and ticks.
const BESIDE_Y_LABELS: i32 = 26;
/// The letters of a small number's label, such as `0.25` or `p99.9`.
const LABEL_LETTERS_MIN: i32 = 5;
/// The most labels of a logarithmic axis.
const LABELS_MAX: usize = 9;
const LATENCY_AXIS: &str = "latency from the scheduled send time, ms";
/// A percentile axis as in HdrHistogram's plots: the quantile q lies at 1 / (1 - q), which spreads the tail out.
pub(crate) const PERCENTILE_AXIS: Axis = Axis { name: "percentile", is_logarithmic: true };

/// An axis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Axis {
    /// What it shows, with the unit.
    pub(crate) name: &'static str,
    /// Whether equal distances are equal factors. All values are above 0 then.
    pub(crate) is_logarithmic: bool,
}

impl Axis {
    fn label(self, value: f64) -> String {
        if self == PERCENTILE_AXIS {
            format!("p{}", (1e4 - 1e4 / value).round() / 100.0)
        } else {
            grouped(value)
        }
    }

    /// How wide a label in this range can be, in pixels.
    fn label_width(self, range: &Range<f64>) -> i32 {
        let letters = |value| u8::try_from(self.label(value).len()).map_or(0, i32::from);
        letters(range.start).max(letters(range.end)).max(LABEL_LETTERS_MIN) * LETTER_WIDTH
    }
}

/// Points that belong together.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Series {
    /// Its name in the legend.
    pub(crate) name: String,
    /// Its points, by rising x.
    pub(crate) points: Vec<(f64, f64)>,
}

/// What is drawn at the points.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Shape {
    /// Markers, connected by lines.
    Lines,
    /// Bars from zero; the series share this width, from the point's x on.
    Bars {
        /// In units of the x axis.
        width: f64,
    },
}

/// A plot.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Plot {
    /// The horizontal axis.
    pub(crate) x: Axis,
    /// The vertical axis.
    pub(crate) y: Axis,
    /// What is drawn.
    pub(crate) shape: Shape,
    /// At most four series.
    pub(crate) series: Vec<Series>,
}

/// The throughput-latency curve of a sweep: entries a second against the p50 and p99 of a request, and the p99 that is allowed.
pub(crate) fn throughput_and_latency(report: &Report, p99_limit_ms: f64) -> Plot {
    let mut answered = report.rates();
    answered.retain(|case| case.latency.count > 0 && case.entries_per_second > 0.0);
    let series = |name: &str, of: fn(&crate::figures::Latency) -> f64| Series {
        name: name.to_owned(),
        points: answered.iter().map(|case| (case.entries_per_second, of(&case.latency) / 1e3)).collect(),
    };
    let answered_per_second = || answered.iter().map(|case| case.entries_per_second);
    let ends = [answered_per_second().reduce(f64::min), answered_per_second().reduce(f64::max)];
    let limit = ends.into_iter().flatten().map(|end| (end, p99_limit_ms)).collect();
    Plot {
        x: Axis { name: "throughput, payments/s", is_logarithmic: true },
        y: Axis { name: LATENCY_AXIS, is_logarithmic: true },
        shape: Shape::Lines,
        series: vec![
            series("p50", |latency| latency.p50_us),
            series("p99", |latency| latency.p99_us),
            Series { name: format!("p99 limit, {p99_limit_ms} ms"), points: limit },
        ],
    }
}

/// Whether a file is the curve of a sweep or a [`sheet`].
pub(crate) fn is_own(path: &Path) -> bool {
    let text = beginning(path, 16 << 20);
    let plot = format!("<svg width=\"{0}\" height=\"{1}\" viewBox=\"0 0 {0} {1}\"", SIZE.0, SIZE.1);
    let is_curve = text.starts_with(&plot) && text.contains(&format!("\n{LATENCY_AXIS}\n"));
    let sheet = format!("<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{}\" height=", 2 * SIZE.0);
    let first = format!("fill=\"white\"/>\n<g transform=\"translate(0 0)\">{plot}");
    (is_curve || text.starts_with(&sheet) && text.contains(&first)) && text.trim_end().ends_with("</svg>")
}

/// Draws plots as one picture, two in a row.
pub(crate) fn sheet<'p>(plots: impl ExactSizeIterator<Item = &'p Plot>) -> Result<String> {
    let (width, height) = (2 * SIZE.0, u32::try_from(plots.len().div_ceil(2))? * SIZE.1);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );
    for (number, plot) in (0..).zip(plots) {
        let (x, y) = (number % 2 * SIZE.0, number / 2 * SIZE.1);
        svg += &format!("<g transform=\"translate({x} {y})\">{}</g>\n", plot.svg()?);
    }
    Ok(svg + "</svg>\n")
}

impl Plot {
    /// Draws it.
    pub(crate) fn svg(&self) -> Result<String> {
        let points = || self.series.iter().flat_map(|series| &series.points);
        let width = if let Shape::Bars { width } = self.shape { width } else { 0.0 };
        let x = range(points().map(|point| point.0), self.x.is_logarithmic, width);
        let y = range(points().map(|point| point.1), self.y.is_logarithmic, 0.0);
        let (Some(x), Some(y)) = (x, y) else { bail!("there is nothing to plot") };
        let widths = (self.x.label_width(&x), self.y.label_width(&y));
        match (self.x.is_logarithmic, self.y.is_logarithmic) {
            (true, true) => self.draw(logarithmic(x), logarithmic(y), widths),
            (true, false) => self.draw(logarithmic(x), y, widths),
            (false, true) => self.draw(x, logarithmic(y), widths),
            (false, false) => self.draw(x, y, widths),
        }
        .map_err(|error| anyhow!("{error}"))
    }

    fn draw<X, Y>(
        &self,
        x: X,
        y: Y,
        (x_label_width, y_label_width): (i32, i32),
    ) -> Result<String, Box<dyn std::error::Error>>
    where
        X: AsRangedCoord<Value = f64>,
        Y: AsRangedCoord<Value = f64>,
        X::CoordDescType: ValueFormatter<f64>,
        Y::CoordDescType: ValueFormatter<f64>,
    {
        let mut svg = String::new();
        let root = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        let legend_height = self.draw_legend(&root)?;
        let mut chart = ChartBuilder::on(&root)
            .margin(10)
            .margin_top(10 + legend_height)
            // A label is centred on its tick, which may lie at the very end of the axis.
            .margin_right(x_label_width / 2)
            .x_label_area_size(42)
            .y_label_area_size(y_label_width + BESIDE_Y_LABELS)
            .build_cartesian_2d(x, y)?;
        chart
            .configure_mesh()
            .light_line_style(TRANSPARENT)
            .bold_line_style(BLACK.mix(0.15))
            .x_labels(6)
            .y_labels(6)
            .x_label_formatter(&|value| self.x.label(*value))
            .y_label_formatter(&|value| grouped(*value))
            .label_style(LETTERS)
            .x_desc(self.x.name)
            .y_desc(self.y.name)
            .draw()?;
        for (number, series) in self.series.iter().enumerate() {
            let style = Style::of(number);
            match self.shape {
                Shape::Lines => {
                    chart.draw_series([style.line(series.points.clone())])?;
                    chart.draw_series(series.points.iter().map(|point| style.marker(*point)))?;
                }
                Shape::Bars { width } => {
                    let width = width / self.series.len() as f64;
                    let bar = |&(x, y): &(f64, f64)| {
                        let left = x + width * number as f64;
                        [(left, 0.0), (left + width, y)]
                    };
                    let fill = style.colour.mix(style.bar_opacity()).filled();
                    chart.draw_series(series.points.iter().map(|point| Rectangle::new(bar(point), fill)))?;
                    let border = style.colour.stroke_width(1);
                    chart
                        .draw_series(series.points.iter().map(|point| Rectangle::new(bar(point), border)))?;
                }
            }
        }
        root.present()?;
        drop(chart);
        drop(root);
        Ok(svg)
    }
}

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

impl Plot {
    /// Draws the names of the series above the plot, where they cover no data. Returns the height that they take.
    fn draw_legend(&self, root: &Area<'_>) -> Result<i32, Box<dyn std::error::Error>> {
        if self.series.len() < 2 {
            return Ok(0);
        }
        #[expect(clippy::cast_possible_wrap, reason = "a few hundred pixels")]
        let right = SIZE.0 as i32;
        let (mut x, mut y) = (LEGEND_LEFT, LEGEND_LINE / 2 + 4);
        for (number, series) in self.series.iter().enumerate() {
            let letters = i32::try_from(series.name.chars().count())?;
            let width = 22 + letters * LETTER_WIDTH + 12;
            if x > LEGEND_LEFT && x + width > right {
                (x, y) = (LEGEND_LEFT, y + LEGEND_LINE);
            }
            root.draw(&Style::of(number).sample((x, y), self.shape != Shape::Lines))?;
            root.draw(&Text::new(series.name.clone(), (x + 22, y - 7), LETTERS))?;
            x += width;
        }
        Ok(y + LEGEND_LINE / 2)
    }
}

/// The look of a series.
#[derive(Debug, Clone, Copy)]
struct Style {
    number: usize,
    colour: RGBColor,
    /// Length of a dash, and of the gap behind it.
    dash: (i32, i32),
}

/// Something that can be drawn on an SVG.
type Element<'a, Coord> = DynElement<'static, SVGBackend<'a>, Coord>;

impl Style {
    fn of(number: usize) -> Self {
        let number = number % COLOURS.len();
        Self { number, colour: COLOURS[number], dash: DASHES[number] }
    }

    fn line<'a, Coord: Clone + 'static>(self, points: Vec<Coord>) -> Element<'a, Coord> {
        let stroke = self.colour.stroke_width(2);
        match self.dash {
            (_, 0) => PathElement::new(points, stroke).into_dyn(),
            (dash, gap) => DashedPathElement::new(points, dash, gap, stroke).into_dyn(),
        }
    }

    fn marker<'a, Coord: Clone + 'static>(self, at: Coord) -> Element<'a, Coord> {
        match self.number {
            0 => Circle::new(at, MARKER, self.colour.filled()).into_dyn(),
            1 => TriangleMarker::new(at, MARKER + 2, self.colour.filled()).into_dyn(),
            2 => Cross::new(at, MARKER, self.colour.stroke_width(2)).into_dyn(),
            _ => Circle::new(at, MARKER, self.colour.stroke_width(2)).into_dyn(),
        }
    }

    /// What the legend shows at this place.
    fn sample<'a>(self, (x, y): (i32, i32), is_bar: bool) -> Element<'a, (i32, i32)> {
        if is_bar {
            let fill = self.colour.mix(self.bar_opacity()).filled();
            return Rectangle::new([(x, y - 5), (x + 16, y + 5)], fill).into_dyn();
        }
        self.marker((x + 8, y))
    }

    fn bar_opacity(self) -> f64 {
        if self.number == 0 { 1.0 } else { 0.25 }
    }
}

/// The part of an axis that shows these values, with some room around them; `room` is added behind the last one.
fn range(values: impl Iterator<Item = f64>, is_logarithmic: bool, room: f64) -> Option<Range<f64>> {
    let (lowest, highest) = values
        .filter(|value| value.is_finite() && (*value > 0.0 || !is_logarithmic))
        .fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), value| (low.min(value), high.max(value)));
    match is_logarithmic {
        _ if lowest > highest => None,
        true => Some(lowest * 0.8..highest * 1.6),
        false => Some(lowest.min(0.0)..(highest * 1.1 + room).max(f64::MIN_POSITIVE)),
    }
}

/// A logarithmic axis with labels at 1, 2, 5, 10, 20 and so on, or only at 1, 10, 100 if there would be many.
fn logarithmic(range: Range<f64>) -> WithKeyPoints<LogCoord<f64>> {
    #[expect(clippy::cast_possible_truncation, reason = "exponents are small")]
    let [from, to] = [range.start, range.end].map(|value| value.log10().floor() as i32);
    let labels = |steps: &[f64]| -> Vec<f64> {
        let all = (from..=to).flat_map(|power| steps.iter().map(move |step| step * 10_f64.powi(power)));
        all.filter(|value| range.contains(value)).collect()
    };
    let fine = labels(&[1.0, 2.0, 5.0]);
    let labels = if fine.len() > LABELS_MAX { labels(&[1.0]) } else { fine };
    range.log_scale().with_key_points(labels)
}

/// A number for people: 20,000 and 0.25.
pub(crate) fn grouped(value: f64) -> String {
    if value.abs() < 10.0 {
        let text = format!("{value:.2}");
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    let digits = format!("{:.0}", value.abs());
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    if value < 0.0 { format!("-{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plot(shape: Shape, is_logarithmic: bool, points: &[(f64, f64)]) -> Plot {
        let axis = Axis { name: "<x>", is_logarithmic };
        let series = |name: &str| Series { name: name.to_owned(), points: points.to_vec() };
        Plot { x: axis, y: axis, shape, series: vec![series("one"), series("two")] }
    }

    #[test]
    fn every_kind_is_drawn_with_its_legend() {
        let points = [(1_000.0, 2.0), (20_000.0, 35.0)];
        for (shape, is_logarithmic) in
            [(Shape::Lines, true), (Shape::Lines, false), (Shape::Bars { width: 10.0 }, false)]
        {
            let svg = plot(shape, is_logarithmic, &points).svg().unwrap();
            assert!(svg.starts_with("<svg") && svg.contains("</svg>"));
            assert!(svg.contains("one") && svg.contains("two") && svg.contains("&lt;x&gt;"));
        }
        assert!(plot(Shape::Lines, true, &[]).svg().is_err());
    }

    /// The last label of an axis fits into the picture, however long it is.
    #[test]
    fn every_label_fits_into_the_picture() {
        for (highest, is_logarithmic) in [(630_000.0, true), (910_000.0, false), (91_000_000.0, false)] {
            let svg =
                plot(Shape::Lines, is_logarithmic, &[(1_000.0, 1_000.0), (highest, highest)]).svg().unwrap();
            let mut labels = 0;
            for text in svg.split("<text x=\"").skip(1) {
                let (tag, label) = text.split_once("</text>").unwrap().0.split_once('>').unwrap();
                if !label.trim().ends_with(",000") {
                    continue;
                }
                let x: i32 = tag.split_once('"').unwrap().0.parse().unwrap();
                let width = i32::try_from(label.trim().len()).unwrap() * LETTER_WIDTH;
                let left = if tag.contains("text-anchor=\"end\"") { x - width } else { x - width / 2 };
                // The name of the vertical axis stands in the first 24 pixels.
                assert!(left >= 24 && left + width <= i32::try_from(SIZE.0).unwrap(), "{label} at {x}");
                labels += 1;
            }
            assert!(labels >= 4, "{svg}");
        }
    }

    #[test]
    fn numbers_are_written_for_people() {
        let rows =
            [(0.25, "0.25"), (2.0, "2"), (12.3, "12"), (20_000.0, "20,000"), (-1_234_567.0, "-1,234,567")];
        for (value, text) in rows {
            assert_eq!(grouped(value), text);
        }
    }

    #[test]
    fn only_the_plots_of_this_program_are_recognised() {
        let latency =
            crate::figures::Latency { count: 9, p50_us: 1e3, p99_us: 2e3, p999_us: 3e3, max_us: 4e3 };
        let report = Report::of_cases(vec![crate::figures::CaseFigures::of_open_loop(100.0, latency)]);
        let plot = throughput_and_latency(&report, 30.0);
        let (curve, file) = (plot.svg().unwrap(), tempfile::NamedTempFile::new().unwrap());
        for (text, is_recognised) in [
            (curve.clone(), true),
            (sheet([&plot].into_iter()).unwrap(), true),
            (curve.replace(LATENCY_AXIS, "sales"), false),
            (curve + "my notes", false),
            ("<svg xmlns=\"http://www.w3.org/2000/svg\"></svg>".to_owned(), false),
        ] {
            std::fs::write(&file, &text).unwrap();
            assert_eq!(is_own(file.path()), is_recognised, "{text}");
        }
    }

    #[test]
    fn a_percentile_axis_names_percentiles() {
        assert_eq!([2.0, 100.0, 1_000.0].map(|at| PERCENTILE_AXIS.label(at)), ["p50", "p99", "p99.9"]);
    }
}
