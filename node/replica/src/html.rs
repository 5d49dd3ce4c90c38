//! What all reports in HTML share: escaping, the common style, and the frame of a page.
//!
//! Invariant: a page refers to nothing outside itself, and reads well on a phone, on a large screen and on paper.

/// For text, tables and verdicts. Pages add what only they have.
const STYLE: &str = "\
:root{color-scheme:light}\
body{font:16px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem;color:#1c2733;background:#fff}\
h1{font-size:1.5rem;line-height:1.25}h2{font-size:1.15rem;margin-top:2rem}\
table{border-collapse:collapse}td,th{text-align:left;vertical-align:top;padding:.25rem .9rem .25rem 0;border-bottom:1px solid #d8dee6}\
.num{text-align:right;font-variant-numeric:tabular-nums}\
.good{color:#1a7f4b}.bad{color:#b3261e}\
pre{white-space:pre-wrap;overflow-wrap:anywhere;background:#f4f6f8;padding:.7em}\
svg{width:100%;height:auto}\
@media print{body{margin:0;max-width:none}}";

/// Text as it must stand in a page, also in attributes.
pub fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            other => out.push(other),
        }
    }
    out
}

/// A page with this title, which is escaped here. `style` follows the common one; `body` is HTML.
pub fn page(title: &str, style: &str, body: &str) -> String {
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\
         <title>{}</title><style>{STYLE}{style}</style></head>\n<body>\n{body}</body></html>\n",
        escaped(title)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        assert_eq!(escaped("a<b>&\"c'"), "a&lt;b&gt;&amp;&quot;c&#39;");
        let page = page("</title><script>", "", "<p>x</p>");
        assert!(!page.contains("<script>") && page.contains("<p>x</p>"));
    }
}
