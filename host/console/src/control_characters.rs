//! Makes control and text-direction characters visible, so that untrusted text cannot disguise
//! itself or its surroundings.
//!
//! Every rendered page passes through [`mark_page`], so a template cannot forget it. The values of
//! form fields are exempt because the browser sends them back. A form that shows stored text for
//! editing uses [`mark_field`] and [`restore_field`].

use std::collections::BTreeSet;

use oncue_core::printable::is_active;

/// The HTML strings that start and end a form field's value. Templates escape `<` and `"` in all
/// data, so untrusted text cannot imitate these strings.
const FIELDS: [(&str, &str); 2] = [(" value=\"", "\""), ("<textarea", "</textarea>")];

fn needs_mark(character: char) -> bool {
    is_active(character) && !matches!(character, '\n' | '\r' | '\t')
}

fn mark_of(character: char) -> String {
    format!("⟨U+{:04X}⟩", u32::from(character))
}

/// Returns the HTML with invisible control characters replaced by visible marks, except inside form
/// field values.
pub(super) fn mark_page(html: String) -> String {
    if !html.contains(needs_mark) {
        return html;
    }
    let mut marked = String::with_capacity(html.len());
    let mut rest = html.as_str();
    while let Some(character) = rest.chars().next() {
        let field = FIELDS.iter().find_map(|(start, end)| {
            Some(start.len() + rest.strip_prefix(start)?.find(end)? + end.len())
        });
        let (taken, after) = rest.split_at(field.unwrap_or(character.len_utf8()));
        if needs_mark(character) {
            marked.push_str(&mark_of(character));
        } else {
            marked.push_str(taken);
        }
        rest = after;
    }
    marked
}

fn hidden_in(stored: &str) -> BTreeSet<char> {
    stored.chars().filter(|it| needs_mark(*it)).collect()
}

/// Replaces invisible control characters in `text` with visible marks such as `⟨U+202E⟩`, for
/// editing in a form field. Only characters that occur in the saved value, `stored`, are replaced.
pub(super) fn mark_field(text: &str, stored: &str) -> String {
    hidden_in(stored)
        .into_iter()
        .fold(text.to_owned(), |text, it| text.replace(it, &mark_of(it)))
}

/// Converts visible marks such as `⟨U+202E⟩` in submitted form text back to the control characters
/// that they stand for. This reverses [`mark_field`].
pub(super) fn restore_field(text: &str, stored: &str) -> String {
    hidden_in(stored)
        .into_iter()
        .fold(text.to_owned(), |text, it| {
            text.replace(&mark_of(it), &it.to_string())
        })
}
