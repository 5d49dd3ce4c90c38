//! The small parts that screens share.

use maud::{Html, html};
use tercet_proto::reason::Reason;
use tercet_proto::text::shown;

use crate::reader::Problem;
use crate::route::View;
use crate::words::{Lang, Tone, reasons, say};

/// Text of users and nodes. Hidden characters are spelled out, and its direction does not reorder what stands around it.
pub(super) fn text(text: &str) -> Html {
    html! { bdi { (shown(text)) } }
}

pub(super) fn icon(outline: &str) -> Html {
    html! { svg .icon viewBox="0 0 24 24" aria-hidden="true" { path d=(outline) {} } }
}

pub(super) fn badge(tone: Tone, word: &str) -> Html {
    html! { span class={ "badge " (tone.class()) } { (shown(word)) } }
}

pub(super) fn notice(tone: Tone, content: Html) -> Html {
    html! { p class={ "notice " (tone.class()) } { (content) } }
}

/// A command to copy. A click selects it.
pub(super) fn command(line: &str) -> Html {
    html! { code .command { (shown(line)) } }
}

/// A name and its value in a `dl`.
pub(super) fn fact(name: &str, value: Html) -> Html {
    html! { div { dt { (name) } dd { (value) } } }
}

/// A figure in a table, which carries its column's name for narrow screens.
pub(super) fn figure(column: &str, value: &str) -> Html {
    html! { td .num data-label=(column) { (value) } }
}

/// The head of a table: the columns of text, then those of figures.
pub(super) fn columns(texts: &[&str], figures: &[&str]) -> Html {
    html! { thead { tr {
        @for name in texts { th scope="col" { (name) } }
        @for name in figures { th .num scope="col" { (name) } }
    } } }
}

/// A coordinate or a length in an SVG that has no scale of its own.
pub(super) fn at(percent: f64) -> String {
    format!("{percent:.2}%")
}

/// A bar that is filled to some percent.
pub(super) fn bar(tone: Tone, percent: f64) -> Html {
    html! {
        svg class={ "bar " (tone.class()) } aria-hidden="true" {
            rect .track width="100%" height="100%" rx="4" {}
            rect .fill width=(at(percent)) height="100%" rx="4" {}
        }
    }
}

/// A button that leads to a view. The script shows that view without loading the page anew.
pub(super) fn button_to(lang: Lang, view: &View, button: Html) -> Html {
    let (path, pairs) = view.address(lang);
    html! {
        form action=(path) data-in-place {
            (button)
            @for (name, value) in pairs { input type="hidden" name=(name) value=(value); }
        }
    }
}

/// Links to other pages of a list, each with its word. Those without a view are left out.
pub(super) fn pager<const N: usize>(lang: Lang, links: [(&str, Option<View>); N]) -> Html {
    html! {
        div .pager { @for (word, view) in links { @if let Some(view) = view { a .button href=(view.href(lang)) { (word) } } } }
    }
}

/// Stands in for a panel that the viewer may not see.
pub(super) fn needs(lang: Lang, roles: &str) -> Html {
    notice(
        Tone::Plain,
        html! {
            strong { (lang.t("Your certificate may not see this.", "您的证书无权查看此内容。")) } " "
            (say!(lang, "It needs one of these roles: {roles}.", "需要以下角色之一：{roles}。"))
        },
    )
}

/// Why something was not read.
pub(super) fn problem(lang: Lang, problem: &Problem) -> Html {
    const READERS: &str = "reader, clearing-operator, auditor";
    match problem {
        Problem::Refused(Reason::PermissionDenied, _) => needs(lang, READERS),
        Problem::Refused(Reason::JournalNotFound, _) => notice(
            Tone::Plain,
            html! {
                strong { (lang.t("There is no such journal, or you may not read it.", "账簿不存在，或您无权读取。")) } " "
                (say!(lang, "Reading needs one of these roles: {READERS}.", "读取需要以下角色之一：{READERS}。"))
            },
        ),
        Problem::Refused(reason, message) => notice(
            if problem.may_pass() { Tone::Warn } else { Tone::Plain },
            html! {
                strong { (reasons::describe(lang, reason.as_str())) (lang.t(".", "。")) } " " span lang="en" { (text(message)) }
            },
        ),
        Problem::Unanswered(message) => notice(
            Tone::Bad,
            html! {
                strong { (lang.t("No node has answered.", "节点无响应。")) } " " span lang="en" { (text(message)) }
            },
        ),
    }
}

/// A node's name, as a link to its page.
pub(super) fn link(lang: Lang, name: &str) -> Html {
    html! { a href=(View::Node { name: name.to_owned() }.href(lang)) { (name) } }
}
