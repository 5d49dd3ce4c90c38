//! The pieces that the page is put together from.
//!
//! Invariant: texts are escaped here, and nowhere else; whatever is called HTML has come from here.

use tercet_program::html::escaped;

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
pub(in crate::nvme) fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let cell = |tag: &str, text: &str, number: bool| {
        let class = if number { " class=\"num\"" } else { "" };
        format!("<{tag}{class}>{}</{tag}>", escaped(text))
    };
    let head: String = header
        .iter()
        .enumerate()
        .map(|(at, text)| {
            cell("th", text, rows.iter().filter_map(|row| row.get(at)).any(|cell| is_number(cell)))
        })
        .collect();
    let body: String = rows
        .iter()
        .map(|row| {
            let cells: String = row.iter().map(|text| cell("td", text, is_number(text))).collect();
            format!("<tr>{cells}</tr>\n")
        })
        .collect();
    format!("<div class=\"wide\"><table>\n<tr>{head}</tr>\n{body}</table></div>\n")
}

/// A paragraph.
pub(in crate::nvme) fn text(text: &str) -> String {
    format!("<p>{}</p>\n", escaped(text))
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
pub(in crate::nvme) fn verdict(verdict: Verdict, text: &str) -> String {
    let class = match verdict {
        Verdict::Good => "verdict good",
        Verdict::Bad => "verdict bad",
        Verdict::Open => "verdict",
    };
    format!("<p class=\"{class}\">{}</p>\n", escaped(text))
}

/// A list.
pub(in crate::nvme) fn list(items: &[String]) -> String {
    let items: String = items.iter().map(|item| format!("<li>{}</li>\n", escaped(item))).collect();
    format!("<ul>\n{items}</ul>\n")
}

/// HTML that is shown when one asks for it.
pub(in crate::nvme) fn details(summary: &str, html: &str) -> String {
    format!("<details><summary>{}</summary>\n{html}</details>\n", escaped(summary))
}

/// A plot with its caption, and nothing if there are no points.
pub(in crate::nvme) fn figure(plot: &Plot, caption: &str) -> String {
    let Ok(svg) = plot.svg() else { return String::new() };
    // In a page it needs no name space, and the page names no address.
    let svg = svg.replace(" xmlns=\"http://www.w3.org/2000/svg\"", " role=\"img\"");
    format!("<figure>{svg}<figcaption>{}</figcaption></figure>\n", escaped(caption))
}

/// The first figure in some HTML.
pub(in crate::nvme) fn first_figure(html: &str) -> Option<&str> {
    html.get(html.find("<figure>")?..html.find("</figure>")? + "</figure>".len())
}

/// The one notice about all steps that were disturbed, and nothing if none was.
pub(in crate::nvme) fn disturbances(steps: &[String]) -> String {
    if steps.is_empty() {
        return String::new();
    }
    format!(
        "<div class=\"disturbed\"><p><b>Disturbed:</b> the machine can reach a higher throughput and a lower latency than these \
         steps show. Repeat each with the command in its section.</p>\n{}</div>\n",
        list(steps)
    )
}

/// Figures beside each other, where the screen is wide enough.
pub(in crate::nvme) fn beside(figures: &[String]) -> String {
    format!("<div class=\"beside\">\n{}</div>\n", figures.concat())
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
        );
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
