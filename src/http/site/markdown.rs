//! Translates the links of the Markdown guides, and renders them as HTML.

use std::collections::HashMap;

use pulldown_cmark::{Event, LinkType, Options, Parser, Tag, TagEnd, html};

fn parse(markdown: &str) -> Parser<'_> {
    let options = Options::ENABLE_TABLES | Options::ENABLE_YAML_STYLE_METADATA_BLOCKS;
    Parser::new_ext(markdown, options)
}

/// Renders Markdown. Headings get the same ids as on GitHub.
pub(super) fn to_html(markdown: &str) -> String {
    let mut events: Vec<_> = parse(markdown).collect();
    name_headings(&mut events);
    let mut page = String::new();
    html::push_html(&mut page, events.into_iter());
    page
}

/// Returns whether the Markdown has a code block, or a command within a sentence.
pub(super) fn has_commands(markdown: &str) -> bool {
    parse(markdown).any(|event| match event {
        Event::Start(Tag::CodeBlock(_)) => true,
        Event::Code(code) => code.starts_with("redlockd ") || code.starts_with("curl "),
        _ => false,
    })
}

/// Returns the Markdown with the target of each link and image translated by `link`. If that
/// returns `None`, only the text remains. Reference links become inline links.
pub(super) fn with_links(markdown: &str, link: impl Fn(&str) -> Option<String>) -> String {
    let events = parse(markdown).into_offset_iter();
    let definitions = events.reference_definitions().iter();
    let mut edits: Vec<_> = definitions
        .map(|(_, definition)| (definition.span.clone(), String::new()))
        .collect();
    let mut open_links = Vec::new();
    let mut text_end = 0;
    for (event, mut range) in events {
        match event {
            Event::Start(
                Tag::Link {
                    link_type,
                    dest_url,
                    ..
                }
                | Tag::Image {
                    link_type,
                    dest_url,
                    ..
                },
            ) => {
                open_links.push((link_type, dest_url));
                range.end = range.start;
            }
            Event::End(end @ (TagEnd::Link | TagEnd::Image)) => {
                let (link_type, target) = open_links.pop().expect("each end has a start");
                // The range of `[text][]` lacks the second pair of brackets.
                if link_type == LinkType::Collapsed && markdown[range.end..].starts_with("[]") {
                    range.end += 2;
                }
                if !matches!(link_type, LinkType::Autolink | LinkType::Email) {
                    let bracket = markdown[text_end..].find(']').expect("a link has brackets");
                    let closing = text_end + bracket..range.end;
                    if let Some(target) = link(&target) {
                        edits.push((closing, format!("]({target})")));
                    } else {
                        let opening = if end == TagEnd::Image { "![" } else { "[" };
                        edits.push((range.start..range.start + opening.len(), String::new()));
                        edits.push((closing, String::new()));
                    }
                }
            }
            _ => {}
        }
        text_end = range.end;
    }
    edits.sort_by_key(|(range, _)| range.start);
    let mut text = markdown.to_owned();
    for (range, replacement) in edits.into_iter().rev() {
        text.replace_range(range, &replacement);
    }
    text
}

fn name_headings(events: &mut [Event]) {
    let mut uses = HashMap::new();
    let (mut heading, mut name) = (None, String::new());
    for event in events {
        match event {
            Event::Start(Tag::Heading { id, .. }) => (heading, name) = (Some(id), String::new()),
            Event::Text(text) | Event::Code(text) if heading.is_some() => name += &anchor(text),
            Event::End(TagEnd::Heading(_)) => {
                let earlier = uses.entry(name.clone()).or_insert(0);
                if *earlier > 0 {
                    name += &format!("-{earlier}");
                }
                *earlier += 1;
                *heading.take().expect("each end has a start") = Some(name.clone().into());
            }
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
    fn headings_have_the_ids_that_github_gives_them() {
        let page = to_html("## `redlockd show`, and *more*\n\n# A\n\n# A\n\n| x |\n|-|\n| y |\n");
        for id in ["redlockd-show-and-more", "a", "a-1"] {
            assert!(page.contains(&format!(" id=\"{id}\">")), "{page}");
        }
        assert!(page.contains("<td>y</td>"));
    }

    #[test]
    fn a_link_of_any_form_is_translated_or_reduced_to_its_text() {
        for (written, served) in [
            ("f(x) [one](a.md) [two](b.md)", "f(x) [one](../a.md) two"),
            ("[`a[0]` *b*](b.md \"c\") [](b.md)", "`a[0]` *b* "),
            ("[é [1] \\]](<b.md>) [c\nd](b.md)", "é [1] \\] c\nd"),
            ("[![a](a.md)](b.md)", "![a](../a.md)"),
            ("[![a](b.md)](a.md)", "[a](../a.md)"),
            ("[a][x] [x][] [x]\n\n[x]: b.md", "a x x\n\n"),
            ("[x]: a.md\n\n[x][]", "\n\n[x](../a.md)"),
            ("| a |\n|-|\n| [b\\|c](b.md) |", "| a |\n|-|\n| b\\|c |"),
        ] {
            assert_eq!(with_links(written, link), served);
        }
    }

    #[test]
    fn code_that_looks_like_a_link_stays_as_it_is() {
        let text = "`[a](a.md)` <http://a>\n\n```\ncalls[0](b.md)\n```\n";
        assert_eq!(with_links(text, link), text);
    }
}
