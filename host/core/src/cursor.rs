//! Pagination cursors. A cursor records where a page ended, and the client sends it back to get the
//! next page.
//!
//! A cursor includes a checksum of the list's identity and the position. A truncated or mistyped
//! cursor, or one from another list, is therefore refused instead of returning the wrong page. The
//! checksum is not a security measure, because a cursor reveals nothing that the list does not.

use crate::checksum::checksum;

/// The separator between a pagination cursor's position and its checksum. It needs no escaping in a
/// URL and never occurs in a checksum.
const MARK: char = '~';

/// Creates a pagination cursor that records where a page ended (`place`, which may be empty).
/// `list` identifies the list and its query parameters, so that the cursor is valid only for that
/// list.
#[must_use]
pub fn seal(list: &[&str], place: &str) -> String {
    format!("{place}{MARK}{:08x}", check(list, place))
}

/// Decodes a pagination cursor created by [`seal`], and returns the position at which the previous
/// page ended.
///
/// `list` identifies the query being paginated. Returns `None` if the cursor is malformed or
/// belongs to a different query.
#[must_use]
pub fn open<'a>(list: &[&str], cursor: &'a str) -> Option<&'a str> {
    let (place, _) = cursor.rsplit_once(MARK)?;
    // Rebuild and compare the cursor, so that each position has exactly one valid form.
    (seal(list, place) == cursor).then_some(place)
}

/// Computes a pagination cursor's 32-bit checksum, using FNV-1a. `list` identifies the query being
/// paginated, and `place` is the position at which the page ended.
fn check(list: &[&str], place: &str) -> u32 {
    let hash = checksum(list.iter().copied().chain([place]));
    let [a, b, c, d, e, f, g, h] = hash.to_le_bytes();
    u32::from_le_bytes([a ^ e, b ^ f, c ^ g, d ^ h])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_opens_its_own_list_and_no_other() {
        for place in ["", "3.4.abc", "a~b", "orders"] {
            let cursor = seal(&["queues", "depth"], place);
            assert_eq!(open(&["queues", "depth"], &cursor), Some(place));
            for list in [
                &["queues"][..],
                &["queues", "name"],
                &["queuesdepth"],
                &["queues", "depth", ""],
            ] {
                assert_eq!(open(list, &cursor), None, "{cursor} of {list:?}");
            }
        }
    }

    #[test]
    fn a_cursor_in_which_anything_is_changed_is_none() {
        let cursor = seal(&["messages", "orders"], "0.9.1f");
        for at in 0..cursor.len() {
            let mut bytes = cursor.clone().into_bytes();
            bytes[at] = if bytes[at] == b'0' { b'1' } else { b'0' };
            let other = String::from_utf8(bytes).expect("ASCII");
            assert_eq!(open(&["messages", "orders"], &other), None, "{other}");
        }
        for cut in 0..cursor.len() {
            let cut = &cursor[..cut];
            assert_eq!(open(&["messages", "orders"], cut), None, "{cut}");
        }
        for text in ["", "~", "x", "~00000000", "\u{fc}~", &cursor.to_uppercase()] {
            assert_eq!(open(&["messages", "orders"], text), None, "{text}");
        }
    }
}
