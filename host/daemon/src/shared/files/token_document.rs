//! The stored form of a shared store's tokens: a JSON object whose first field is a checksum of the
//! rest. Release 7d8ea1ea ignores that field and writes none.

use std::io;

use oncue_access::tokens::shared::TokenSet;
use oncue_runtime::plugin::Digest;

const PREFIX: &str = r#"{"checksum":"#;

pub(super) fn encode(set: &TokenSet) -> io::Result<Vec<u8>> {
    Ok(with_checksum(&serde_json::to_vec(set)?[1..]))
}

/// Completes a JSON object, given the bytes after its opening brace.
fn with_checksum(fields: &[u8]) -> Vec<u8> {
    let first = format!("{PREFIX}\"{}\",", Digest::of(fields));
    [first.as_bytes(), fields].concat()
}

pub(super) fn parse(body: &[u8]) -> io::Result<TokenSet> {
    if body.is_empty() {
        return Ok(TokenSet::default());
    }
    let set = serde_json::from_slice(body).map_err(|error| damaged(&error.to_string()))?;
    let fields = body.splitn(2, |byte| *byte == b',').nth(1);
    if body.starts_with(PREFIX.as_bytes()) && with_checksum(fields.unwrap_or_default()) != body {
        return Err(damaged("wrong checksum"));
    }
    Ok(set)
}

fn damaged(error: &str) -> io::Error {
    let text = format!(
        "the tokens in the database are damaged ({error}). In the store's schema, run \"UPDATE \
         documents SET revision = DEFAULT, body = '' WHERE name = 'tokens'\". The running hosts \
         then upload their tokens again. If no host is running, first start the one that ran most \
         recently, because another host could bring back a revoked token"
    );
    io::Error::new(io::ErrorKind::Unsupported, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_flipped_bit_changes_the_tokens_unnoticed() {
        let set = parse(br#"{"tokens":[],"revoked":["0123456789abcdef"]}"#).unwrap();
        let body = encode(&set).unwrap();
        assert_eq!(parse(&body).unwrap(), set);
        for bit in 0..body.len() * 8 {
            let mut changed = body.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(!parse(&changed).is_ok_and(|it| it != set), "bit {bit}");
        }
    }
}
