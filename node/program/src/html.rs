//! What all reports in HTML share: the common style, and the frame of a page.
//!
//! Invariant: a page refers to nothing outside itself, and reads well on a phone, on a large screen and on paper.

use maud::{DOCTYPE, Html, html};

/// For text, tables and verdicts, in the console's light colours. Pages add what only they have.
const STYLE: &str = "\
:root{color-scheme:light;--page:#f3f5f9;--card:#fff;--ink:#16202c;--muted:#536071;--line:#dbe1e9;--blue:#1d5bbf;--blue-soft:#e7effc;\
--amber:#855000;--amber-soft:#fff3d6;--red:#b3261e;--red-soft:#fdeceb}\
*{box-sizing:border-box}\
body{font:15px/1.6 system-ui,sans-serif;font-variant-numeric:tabular-nums;margin:0;color:var(--ink);background:var(--page)}\
body>header{padding:16px max(16px,50% - 32rem);background:#111c2e;color:#fff;font-size:18px;font-weight:700}\
main{max-width:64rem;margin:24px auto;padding:32px clamp(16px,4vw,40px);background:var(--card);border:1px solid var(--line);border-radius:8px}\
h1{font-size:24px;line-height:32px;margin:0 0 16px;overflow-wrap:anywhere}h2{font-size:18px;line-height:24px;margin:40px 0 8px}\
a{color:var(--blue)}\
table{border-collapse:collapse}td,th{text-align:left;vertical-align:top;padding:8px 16px 8px 0;border-bottom:1px solid var(--line)}\
th{color:var(--muted);font-weight:600}\
.num{text-align:right}\
.good{color:var(--blue)}.bad{color:var(--red)}\
pre{white-space:pre-wrap;overflow-wrap:anywhere;background:var(--page);padding:16px;border-radius:8px}\
svg{width:100%;height:auto}\
@media print{body{background:none}body>header{padding:0;background:none;color:inherit}main{max-width:none;margin:0;padding:0;border:0}}";

/// A page with this title. `style` follows the common one.
pub fn page(title: &str, style: &'static str, body: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width,initial-scale=1";
                title { (title) }
                style { (Html::from_already_escaped_const(STYLE)) (Html::from_already_escaped_const(style)) }
            }
            body { header { "Tercet" } main { (body) } }
        }
        "\n"
    };
    page.into_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        let page = page("</title><script>", "a>b{}", &html! { p { "x" } });
        assert!(!page.contains("<script>") && page.contains("<p>x</p>") && page.contains("a>b{}"));
    }
}
