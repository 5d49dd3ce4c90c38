//! The pieces that the page is put together from.

use maud::{Html, html};

use crate::plot::Plot;

/// Whether a cell is a number, with its unit or without.
fn is_number(text: &str) -> bool {
    let mut words = text.split(' ');
    let is_number = words
        .next()
        .is_some_and(|word| !word.is_empty() && word.chars().all(|c| c.is_ascii_digit() || ".,".contains(c)));
    is_number
        && words.next().is_none_or(|unit| ["us", "ms", "s", "MiB"].contains(&unit))
        && words.next().is_none()
}

/// A table that can be moved sideways on a narrow screen. Numbers stand on the right.
pub(in crate::nvme) fn table(header: &[&str], rows: &[Vec<String>]) -> Html {
    let has_numbers = |at: usize| rows.iter().filter_map(|row| row.get(at)).any(|cell| is_number(cell));
    html! {
        div.wide { table {
            tr { @for (at, name) in header.iter().enumerate() { th class=[has_numbers(at).then_some("num")] { (name) } } }
            @for row in rows { tr { @for cell in row { td class=[is_number(cell).then_some("num")] { (cell) } } } }
        } }
    }
}

/// What a paragraph that stands out says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::nvme) enum Verdict {
    Good,
    Bad,
    /// The figures do not tell.
    Open,
}

impl Verdict {
    /// Good or bad.
    pub(in crate::nvme) fn of(is_good: bool) -> Self {
        if is_good { Self::Good } else { Self::Bad }
    }
}

/// A paragraph that stands out.
pub(in crate::nvme) fn verdict(verdict: Verdict, text: &str) -> Html {
    html! { p.verdict.good[verdict == Verdict::Good].bad[verdict == Verdict::Bad] { (text) } }
}

pub(in crate::nvme) fn list(items: &[impl AsRef<str>]) -> Html {
    html! { ul { @for item in items { li { (item.as_ref()) } } } }
}

/// Content that is shown when one asks for it.
pub(in crate::nvme) fn details(summary: &str, content: &Html) -> Html {
    html! { details { summary { (summary) } (content) } }
}

/// A plot with its caption, and nothing if there are no points.
pub(in crate::nvme) fn figure(plot: &Plot, caption: &str) -> Html {
    let Ok(svg) = plot.svg() else { return Html::default() };
    // In a page it needs no name space, and the page names no address.
    let svg = svg.replace(" xmlns=\"http://www.w3.org/2000/svg\"", " role=\"img\"");
    html! { figure { (Html::from_already_escaped(svg)) figcaption { (caption) } } }
}

pub(in crate::nvme) fn first_figure(section: Html) -> Option<Html> {
    let text = section.into_string();
    let figure = text.get(text.find("<figure>")?..text.find("</figure>")? + "</figure>".len())?;
    Some(Html::from_already_escaped(figure.to_owned()))
}

/// Microseconds as milliseconds, with as many digits as matter.
pub(in crate::nvme) fn ms(us: f64) -> String {
    let ms = us / 1e3;
    match ms {
        _ if ms < 10.0 => format!("{ms:.2} ms"),
        _ if ms < 100.0 => format!("{ms:.1} ms"),
        _ => format!("{ms:.0} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_escaped_and_numbers_stand_on_the_right() {
        let html = table(
            &["what", "ms"],
            &[vec!["<b>".into(), "1,200 ms".into()], vec!["4 clients".into(), String::new()]],
        )
        .into_string();
        assert!(html.contains("<td>&lt;b&gt;</td><td class=\"num\">1,200 ms</td>"));
        assert!(html.contains("<td>4 clients</td>"));
        assert!(html.contains("<th>what</th><th class=\"num\">ms</th>"));
    }

    #[test]
    fn latencies_have_three_digits() {
        assert_eq!(
            [215.0, 4_530.0, 13_340.0, 1_951_400.0].map(ms),
            ["0.21 ms", "4.53 ms", "13.3 ms", "1951 ms"]
        );
    }
}
