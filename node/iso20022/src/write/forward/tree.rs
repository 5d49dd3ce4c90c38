//! The element of one transaction as a tree, without prefixes and with today's names.
//!
//! Invariants: a text has no blanks at an end; no tree is deeper than a file may be.

use std::borrow::Cow;

use quick_xml::events::Event;
use quick_xml::{Reader, XmlVersion};

/// No element that was read is nested deeper. It bounds the recursion.
const MAX_DEPTH: usize = 64;

/// Texts, each after the path of its element. An amount is followed by its currency.
pub(super) type Texts = Vec<(String, String)>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Element<'a> {
    pub(super) name: &'a str,
    pub(super) text: Cow<'a, str>,
    /// The attribute `Ccy`.
    pub(super) currency: Cow<'a, str>,
    pub(super) children: Vec<Element<'a>>,
}

/// The local name in a tag, as the written versions spell it.
fn name_of(tag: &str) -> &str {
    match tag.bytes().position(|byte| byte == b':').map_or(tag, |at| &tag[at + 1..]) {
        "BIC" => "BICFI",
        "BICOrBEI" => "AnyBIC",
        "PrvsInstgAgt" => "PrvsInstgAgt1",
        "PrvsInstgAgtAcct" => "PrvsInstgAgt1Acct",
        name => name,
    }
}

impl<'a> Element<'a> {
    /// The elements of a path such as `Rsn/Cd`, one in the other, around a text.
    pub(super) fn leaf(path: &'a str, text: impl Into<Cow<'a, str>>) -> Self {
        match path.split_once('/') {
            Some((name, rest)) => Self::parent(name, vec![Self::leaf(rest, text)]),
            None => Self { name: path, text: text.into(), ..Self::default() },
        }
    }

    pub(super) fn parent(name: &'a str, children: Vec<Self>) -> Self {
        Self { name, children, ..Self::default() }
    }

    /// None: the text does not begin with a well-formed element.
    pub(super) fn parse(xml: &'a str) -> Option<Self> {
        let (mut reader, mut open) = (Reader::from_str(xml), Vec::<Self>::new());
        loop {
            let start = usize::try_from(reader.buffer_position()).ok()?;
            let event = reader.read_event().ok()?;
            match &event {
                Event::Start(tag) | Event::Empty(tag) if open.len() < MAX_DEPTH => {
                    let name = xml.get(start + 1..start + 1 + tag.name().into_inner().len())?;
                    let mut element = Self::parent(name_of(name), Vec::new());
                    if name.len() < tag.len() {
                        let mut attributes = tag.attributes();
                        let found = attributes
                            .find_map(|it| it.ok().filter(|it| name_of(it.key.into_inner()) == "Ccy"));
                        if let Some(found) = found {
                            let value = found.normalized_value(XmlVersion::Explicit1_0).ok()?;
                            element.currency = value.trim().to_owned().into();
                        }
                    }
                    open.push(element);
                }
                Event::Text(text) => open.last_mut()?.add(xml.get(start..start + text.len())?),
                Event::CData(text) => open.last_mut()?.text.to_mut().push_str(text),
                Event::GeneralRef(name) => {
                    let reference = format!("&{};", &**name);
                    open.last_mut()?.text.to_mut().push_str(&quick_xml::escape::unescape(&reference).ok()?);
                }
                Event::End(_) | Event::Comment(_) | Event::PI(_) => {}
                _ => return None,
            }
            if matches!(event, Event::End(_) | Event::Empty(_)) {
                let mut closed = open.pop()?;
                closed.text = match closed.text {
                    Cow::Borrowed(text) => text.trim().into(),
                    Cow::Owned(text) => text.trim().to_owned().into(),
                };
                match open.last_mut() {
                    Some(parent) => parent.children.push(closed),
                    None => return Some(closed),
                }
            }
        }
    }

    fn add(&mut self, text: &'a str) {
        if self.text.is_empty() {
            self.text = text.trim_start().into();
        } else {
            self.text.to_mut().push_str(text);
        }
    }

    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// Whether a child of this name has a text, at any depth.
    pub(super) fn has(&self, name: &str) -> bool {
        self.children.iter().any(|child| child.name == name && child.texts() > 0)
    }

    /// The text of the first child of this name.
    pub(super) fn text_of(&self, name: &str) -> &str {
        self.child(name).map_or("", |child| &child.text)
    }

    /// Removes the children of this name, and adds their texts to `removed`.
    pub(super) fn take(&mut self, name: &str, removed: &mut Texts) {
        self.children.extract_if(.., |child| child.name == name).for_each(|child| child.list(name, removed));
    }

    /// Adds all its texts to `texts`. `path` is its own, and is empty for a transaction.
    pub(super) fn list(&self, path: &str, texts: &mut Texts) {
        if !self.text.is_empty() {
            texts.push((path.to_owned(), format!("{} {}", self.text, self.currency).trim_end().to_owned()));
        }
        for child in &self.children {
            child.list(format!("{path}/{}", child.name).trim_start_matches('/'), texts);
        }
    }

    /// The first child of this name, which is made if there is none.
    pub(super) fn child_mut(&mut self, name: &'a str) -> &mut Self {
        let at = self.children.iter().position(|child| child.name == name).unwrap_or(self.children.len());
        if at == self.children.len() {
            self.children.push(Self::parent(name, Vec::new()));
        }
        &mut self.children[at]
    }

    /// Makes `new` the only child of its name.
    pub(super) fn set(&mut self, new: Self) {
        self.children.retain(|old| old.name != new.name);
        self.children.push(new);
    }

    /// How many texts it has, at any depth.
    pub(super) fn texts(&self) -> usize {
        usize::from(!self.text.is_empty()) + self.children.iter().map(Self::texts).sum::<usize>()
    }

    /// Whether one of those texts is wanted.
    pub(super) fn has_text(&self, is_wanted: &impl Fn(&str) -> bool) -> bool {
        is_wanted(&self.text) || self.children.iter().any(|child| child.has_text(is_wanted))
    }
}
