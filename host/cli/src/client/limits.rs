//! How much of an answer is read: as much as a host can send, whoever it is that answers.

/// Longest JSON answer, in bytes: a page of 1,000 messages with all their properties, and with
/// 16 MiB of bodies in which every byte needs an escape.
pub(super) const MAX_DOCUMENT: u64 = 256 << 20;

/// Longest answer that does not declare its length, in bytes. A host always declares it; a proxy
/// may not pass it on.
const MAX_UNDECLARED: u64 = 64 << 20;

/// Reads an answer of at most `limit` bytes.
pub(super) fn read(body: ureq::Body, limit: u64) -> Result<Vec<u8>, ureq::Error> {
    let limit = match body.content_length() {
        Some(length) if length > limit => return Err(ureq::Error::BodyExceedsLimit(limit)),
        // The reader fails at its limit before it has seen the end.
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
