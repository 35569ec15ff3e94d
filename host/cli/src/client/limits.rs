//! Limits the size of HTTP responses to what a real host can send, so that a misbehaving server
//! cannot exhaust the client's memory.

/// The maximum size of a JSON response, in bytes. It allows for the worst case: 1,000 messages with
/// all their properties, and 16 MiB of bodies in which every byte needs a JSON escape.
pub(super) const MAX_DOCUMENT: u64 = 256 << 20;

/// The maximum size of a response without a `Content-Length`, in bytes. A host always sends that
/// header, but a proxy may drop it.
const MAX_UNDECLARED: u64 = 64 << 20;

/// Reads a response body of at most `limit` bytes.
pub(super) fn read(body: ureq::Body, limit: u64) -> Result<Vec<u8>, ureq::Error> {
    let limit = match body.content_length() {
        Some(length) if length > limit => return Err(ureq::Error::BodyExceedsLimit(limit)),
        // ureq fails on reaching its limit, before it sees EOF, so allow one more byte.
        Some(length) => length + 1,
        None => MAX_UNDECLARED,
    };
    body.into_with_config().limit(limit).read_to_vec()
}

#[cfg(test)]
mod tests {
    use std::io::{self, Read as _};

    use ureq::{Body, Error};

    use super::*;

    #[test]
    fn an_answer_is_read_up_to_its_limit_and_no_further() {
        let declared = |limit| read(Body::builder().data("abcd"), limit);
        assert_eq!(declared(4).expect("it fits"), b"abcd");
        assert!(matches!(declared(3), Err(Error::BodyExceedsLimit(3))));
        let stream = Body::builder().reader(io::repeat(b' ').take(MAX_UNDECLARED + 1));
        let read = read(stream, MAX_DOCUMENT);
        assert!(matches!(read, Err(Error::BodyExceedsLimit(MAX_UNDECLARED))));
    }
}
