//! Renders the Markdown guides as HTML.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};

/// Renders Markdown. Headings get the same ids as on GitHub. `link` translates the target of each
/// link and image. If it returns `None`, only the text remains.
pub(super) fn to_html(markdown: &str, link: impl Fn(&str) -> Option<String>) -> String {
    let options = Options::ENABLE_TABLES | Options::ENABLE_YAML_STYLE_METADATA_BLOCKS;
    let mut is_open_tag_kept = Vec::new();
    let mut events = Vec::new();
    for mut event in Parser::new_ext(markdown, options) {
        let is_kept = match &mut event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                let target = link(dest_url);
                let is_kept = target.is_some();
                *dest_url = target.unwrap_or_default().into();
                is_open_tag_kept.push(is_kept);
                is_kept
            }
            Event::End(TagEnd::Link | TagEnd::Image) => is_open_tag_kept.pop() == Some(true),
            _ => true,
        };
        if is_kept {
            events.push(event);
        }
    }
    name_headings(&mut events);
    let mut page = String::new();
    html::push_html(&mut page, events.into_iter());
    page
}

/// Returns the Markdown with the targets of its links replaced, where `link` returns one.
pub(super) fn with_links(markdown: &str, link: impl Fn(&str) -> Option<String>) -> String {
    let translate = |rest: &str| {
        let (target, after) = rest.split_once(')')?;
        Some(format!("{}){after}", link(target)?))
    };
    let mut parts = markdown.split("](");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        text += "](";
        text += translate(rest).as_deref().unwrap_or(rest);
    }
    text
}

fn name_headings(events: &mut [Event]) {
    let mut name: Option<String> = None;
    // Iterate backwards, because the text of a heading follows the start event that needs its id.
    for event in events.iter_mut().rev() {
        match (event, &mut name) {
            (Event::End(TagEnd::Heading(_)), _) => name = Some(String::new()),
            (Event::Text(text) | Event::Code(text), Some(name)) => {
                name.insert_str(0, &anchor(text))
            }
            (Event::Start(Tag::Heading { id, .. }), _) => *id = name.take().map(Into::into),
            _ => {}
        }
    }
}

fn anchor(text: &str) -> String {
    let letters = text.chars().filter_map(|letter| match letter {
        ' ' => Some('-'),
        '-' | '_' => Some(letter),
        _ => letter.is_alphanumeric().then_some(letter),
    });
    letters.collect::<String>().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(target: &str) -> Option<String> {
        (target != "b.md").then(|| format!("../{target}"))
    }

    #[test]
    fn headings_have_ids_and_only_served_links_remain() {
        let text = "## `redlockd show`, and *more*\n\n[one](a.md) [two](b.md) ![three](c.png)\n\n| x |\n|-|\n| y |\n";
        let page = to_html(text, link);
        assert!(
            page.contains("<h2 id=\"redlockd-show-and-more\">"),
            "{page}"
        );
        let links = "<a href=\"../a.md\">one</a> two <img src=\"../c.png\" alt=\"three\" />";
        assert!(page.contains(links), "{page}");
        assert!(page.contains("<td>y</td>"));
    }

    #[test]
    fn markdown_keeps_its_text_when_links_are_translated() {
        let text = with_links("f(x) [one](a.md) (and) [two](b.md)", link);
        assert_eq!(text, "f(x) [one](../a.md) (and) [two](b.md)");
    }
}
