//! Case-insensitive text search in messages, and previews of message bodies for lists.

use crate::channel::envelope;
use crate::message::Message;
use crate::redact;

/// The maximum length of a search text, in characters.
pub const MAX_SEARCH: usize = 200;

/// The maximum length of a preview, in characters.
const PREVIEW_LENGTH: usize = 120;

/// The number of body bytes read to build a preview.
pub const PREVIEW_BYTES: usize = 1024;

/// The number of bytes of context that a search result shows before the matching text.
const LEAD: usize = 24;

/// A search text, normalised to lower case.
#[derive(Clone, Debug)]
pub struct SearchText {
    folded: String,
    skips_queue_names: bool,
}

impl SearchText {
    /// Creates a case-insensitive search for `text`.
    ///
    /// # Errors
    /// Returns an error message if `text` is empty or too long.
    pub fn new(text: &str) -> Result<Self, String> {
        match text.chars().count() {
            1..=MAX_SEARCH => Ok(Self {
                folded: fold_case(text),
                skips_queue_names: false,
            }),
            length => Err(format!("has {length} characters; use 1 to {MAX_SEARCH}")),
        }
    }

    /// Makes the search ignore the names of exchanges and other queues in a dead letter's error
    /// message.
    ///
    /// Use this for a caller who is not allowed to see those names. The caller could otherwise
    /// confirm a guessed name by searching for it.
    pub fn skip_queue_names(&mut self) {
        self.skips_queue_names = true;
    }

    /// Returns whether the text occurs in a message's header fields, properties or dead-letter
    /// record.
    #[must_use]
    pub fn is_in_fields(&self, message: &Message) -> bool {
        let header = &message.header;
        let has = |field: &str| fold_case(field).contains(&self.folded);
        let fields = [
            &header.correlation_id,
            &header.group,
            &header.content_type,
            &header.put_by,
        ];
        let properties = header.text_properties();
        let mut properties = properties
            .iter()
            .filter(|(name, _)| !envelope::is_private(name));
        has(&header.id.to_string())
            || fields.into_iter().flatten().any(|field| has(field))
            || properties.any(|(name, value)| has(&format!("{name}={value}")))
            || message.dead_letter.as_ref().is_some_and(|record| {
                let (reason, outcome) = record.reason.words();
                let is_in_detail = match self.skips_queue_names {
                    true => {
                        let detail = redact::queues(&record.detail, |it| *it == record.queue);
                        has(&redact::exchanges(&detail, |_| false))
                    }
                    false => has(&record.detail),
                };
                is_in_detail || has(record.queue.as_str()) || has(outcome.unwrap_or(reason))
            })
    }

    /// Searches one chunk of a message body, and returns a preview of the text around the first
    /// match. `offset` is the chunk's position in the body.
    #[must_use]
    pub fn find(&self, part: &[u8], offset: u64) -> Option<String> {
        let text = String::from_utf8_lossy(part);
        let folded_at = fold_case(&text).find(&self.folded)?;
        let at = if text.is_ascii() {
            folded_at
        } else {
            unfolded(&text, folded_at)
        };
        let start = text.floor_char_boundary(at.saturating_sub(LEAD));
        let end = text.floor_char_boundary(start + PREVIEW_BYTES);
        let mark = if start > 0 || offset > 0 { "…" } else { "" };
        Some(format!(
            "{mark}{}",
            one_line(&text[start..end], end < text.len())
        ))
    }
}

fn fold_case(text: &str) -> String {
    let lower = text.to_lowercase();
    // Sigma is the only letter whose lower case depends on its position in a word.
    if lower.contains('ς') {
        lower.replace('ς', "σ")
    } else {
        lower
    }
}

/// Maps a byte offset in the lower-case form of `text` back to `text`. Lower-casing can change byte
/// lengths.
fn unfolded(text: &str, folded_at: usize) -> usize {
    let mut folded = 0;
    let found = text.char_indices().find(|(_, letter)| {
        folded += letter.to_lowercase().map(char::len_utf8).sum::<usize>();
        folded > folded_at
    });
    found.map_or(0, |(at, _)| at)
}

/// Returns a one-line preview of a body from its first bytes, or `None` if it is not text. `size`
/// is the body's full length.
#[must_use]
pub fn preview(start: &[u8], size: u64) -> Option<String> {
    let start = &start[..start.len().min(PREVIEW_BYTES)];
    let is_cut = (start.len() as u64) < size;
    let text = match std::str::from_utf8(start) {
        Ok(text) => text,
        Err(error) if is_cut && error.error_len().is_none() => start.utf8_chunks().next()?.valid(),
        Err(_) => return None,
    };
    (!text.contains('\0')).then(|| one_line(text, is_cut))
}

fn one_line(text: &str, is_cut: bool) -> String {
    let whole = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut line: String = whole.chars().take(PREVIEW_LENGTH).collect();
    if is_cut || line.len() < whole.len() {
        line.push('…');
    }
    line
}
