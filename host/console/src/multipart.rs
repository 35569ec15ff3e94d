//! Reads forms with files (`multipart/form-data`) through `multer`, within this module's limits.
//!
//! Only what browsers send is accepted, so that a malformed part is never taken for another field.

use axum::body::Body;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use multer::Multipart;

/// The maximum number of parts in a multipart form.
const MAX_PARTS: usize = 100;

/// The maximum length of a multipart boundary, in bytes.
const MAX_BOUNDARY: usize = 70;

/// The maximum size of a part's headers, in bytes.
const MAX_HEAD: usize = 4 << 10;

/// One field of a multipart form.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// The name of the form field.
    pub(super) name: String,
    /// The file name, if this is a file field. Empty if the user chose no file.
    pub(super) file: Option<String>,
    /// The content type that the browser reported for the file.
    pub(super) content_type: Option<String>,
    /// The field's text or the file's contents.
    pub(super) bytes: Bytes,
}

/// Returns the multipart boundary from a `Content-Type` header value, if it is valid.
pub(super) fn boundary_of(content_type: &str) -> Option<String> {
    let boundary = multer::parse_boundary(content_type).ok();
    boundary.filter(|boundary| (1..=MAX_BOUNDARY).contains(&boundary.len()))
}

/// Splits a multipart form into its fields.
///
/// # Errors
/// Returns a description of the problem, which never quotes the form's contents.
pub(super) fn parse(form: &Bytes, boundary: &str) -> Result<Vec<Part>, &'static str> {
    let malformed = |_| "the multipart data is malformed or incomplete";
    let mut form = Multipart::new(Body::from(form.clone()).into_data_stream(), boundary);
    let mut parts = Vec::new();
    // The whole form is in memory, so nothing here waits.
    while let Some(field) = pollster::block_on(form.next_field()).map_err(malformed)? {
        if parts.len() >= MAX_PARTS {
            return Err("it has too many parts");
        }
        let (name, file) = names(field.headers()).ok_or(
            "a field of the submitted form has \
            invalid multipart headers",
        )?;
        parts.push(Part {
            name,
            file,
            content_type: field.content_type().map(ToString::to_string),
            bytes: pollster::block_on(field.bytes()).map_err(malformed)?,
        });
    }
    Ok(parts)
}

/// Parses the field name and file name from a header such as `form-data; name="a"; filename="b"`.
///
/// The `multer` crate's parser is not used here. It treats a backslash as an escape character, but
/// browsers send backslashes unescaped. `multer` could therefore miss the file name and mistake a
/// file for a text field.
fn names(headers: &HeaderMap) -> Option<(String, Option<String>)> {
    let sizes = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len());
    if sizes.sum::<usize>() > MAX_HEAD {
        return None;
    }
    let text = std::str::from_utf8(headers.get(header::CONTENT_DISPOSITION)?.as_bytes()).ok()?;
    let names = text.strip_prefix("form-data; name=\"")?.strip_suffix('"')?;
    let mut names = names
        .split("\"; filename=\"")
        .map(|name| name.replace("%22", "\""));
    Some((names.next()?, names.next()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(form: &str) -> Result<Vec<Part>, &'static str> {
        parse(&Bytes::copy_from_slice(form.as_bytes()), "xy")
    }

    #[test]
    fn texts_and_files_are_read_as_browsers_write_them() {
        let form = "--xy\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\none\r\ntwo\r\n\
                    --xy\r\nContent-Disposition: form-data; name=\"f\"; filename=\"a %22b.bin\"\r\n\
                    Content-Type: image/png\r\n\r\n\0\r\n--x\r\n--xy--\r\n";
        let parts = parsed(form).expect("two parts");
        assert_eq!(parts.len(), 2);
        assert_eq!(
            (parts[0].name.as_str(), &parts[0].bytes[..]),
            ("a", &b"one\r\ntwo"[..])
        );
        assert_eq!(parts[0].file, None);
        assert_eq!(parts[1].file.as_deref(), Some("a \"b.bin"));
        assert_eq!(parts[1].content_type.as_deref(), Some("image/png"));
        assert_eq!(&parts[1].bytes[..], b"\0\r\n--x");
        assert_eq!(parsed("--xy--\r\n"), Ok(Vec::new()));
    }

    #[test]
    fn what_is_cut_or_not_of_this_form_is_refused() {
        let whole = "--xy\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\none\r\n--xy--";
        assert!(parsed(whole).is_ok());
        for end in 0..whole.len() {
            assert!(parsed(&whole[..end]).is_err(), "{:?}", &whole[..end]);
        }
        let many = whole.trim_end_matches("--").repeat(MAX_PARTS + 1);
        let many = many.replace("--xy--xy", "--xy") + "--";
        assert_eq!(parsed(&many), Err("it has too many parts"));
        for wrong in [
            whole.replace("form-data", "attachment"),
            whole.replace("; name=\"a\"", ""),
            whole.replace("\"a\"", "a"),
            whole.replace("\"a\"", "\"a\" b"),
            whole.replace("Content-Disposition:", ""),
            whole.replace(
                "\r\n\r\n",
                &format!("\r\nx: {}\r\n\r\n", "y".repeat(MAX_HEAD)),
            ),
        ] {
            assert!(parsed(&wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_boundary_is_named_by_the_content_type() {
        let named = |text| boundary_of(text);
        assert_eq!(
            named("multipart/form-data; boundary=----x1"),
            Some("----x1".to_owned())
        );
        assert_eq!(
            named("multipart/form-data; charset=x; boundary=\"a b\""),
            Some("a b".to_owned())
        );
        assert_eq!(named("multipart/form-data"), None);
        assert_eq!(named("multipart/form-data; boundary="), None);
        let long = format!("multipart/form-data; boundary={}", "x".repeat(71));
        assert_eq!(named(&long), None);
    }
}
