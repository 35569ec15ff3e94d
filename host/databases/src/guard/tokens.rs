//! Splits SQL into words, skipping comments and the contents of literals by PostgreSQL's rules.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    /// A keyword or an unquoted identifier.
    Word(&'a str),
    /// The text between the quotes of a quoted identifier.
    Quoted(&'a str),
    Semicolon,
    /// A parenthesis or a comma.
    Delimiter(u8),
    /// A string literal, including its quotes.
    Literal(&'a str),
    /// A number, an operator or other punctuation.
    Other,
}

impl Token<'_> {
    /// Returns whether the token is the given keyword.
    pub(super) fn is(&self, keyword: &str) -> bool {
        matches!(self, Self::Word(word) if word.eq_ignore_ascii_case(keyword))
    }
}

#[derive(Clone)]
pub(super) struct Tokens<'a> {
    rest: &'a str,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: text }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        loop {
            let text = self.rest;
            let literal = |length: Option<usize>| {
                let end = length.unwrap_or(text.len());
                (length, Some(Token::Literal(&text[..end])))
            };
            let (length, token) = match text.as_bytes() {
                [] => return None,
                [b' ' | b'\t'..=b'\r', ..] => (Some(1), None),
                [b'-', b'-', ..] => (text.find(['\n', '\r']), None),
                [b'/', b'*', ..] => (comment_length(text.as_bytes()), None),
                [b';', ..] => (Some(1), Some(Token::Semicolon)),
                [byte @ (b'(' | b')' | b','), ..] => (Some(1), Some(Token::Delimiter(*byte))),
                [b'\'', ..] => literal(quoted_length(text, 0, false)),
                [b'e' | b'E', b'\'', ..] => literal(quoted_length(text, 1, true)),
                [b'"', ..] => {
                    let length = quoted_length(text, 0, false);
                    let name = length.map(|length| Token::Quoted(&text[1..length - 1]));
                    (length, name.or(Some(Token::Other)))
                }
                [b'$', ..] => match dollar_length(text) {
                    Some(1) => (Some(1), Some(Token::Other)),
                    length => literal(length),
                },
                [first, ..] if starts_word(*first) => {
                    let is_inside = |it: &u8| continues_tag(*it) || *it == b'$';
                    let length = text.bytes().take_while(is_inside).count();
                    (Some(length), Some(Token::Word(&text[..length])))
                }
                _ => (Some(1), Some(Token::Other)),
            };
            // A comment or literal without an end takes the rest of the text.
            self.rest = &text[length.unwrap_or(text.len())..];
            if token.is_some() {
                return token;
            }
        }
    }
}

/// The tokens of a statement as text. A parameter such as `$12` is one token, and every other
/// digit or operator character is a token of its own. Quoted text is reduced to a quote,
/// unless it names a function.
pub(crate) struct Pieces<'a>(Tokens<'a>);

impl<'a> Pieces<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self(Tokens::new(text))
    }
}

impl<'a> Iterator for Pieces<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let text = self.0.rest;
        match self.0.next()? {
            Token::Word(word) => return Some(word),
            Token::Quoted(name) if self.0.rest.starts_with('(') && is_word(name) => {
                return Some(name);
            }
            Token::Quoted(_) | Token::Literal(_) => return Some("'"),
            Token::Semicolon | Token::Delimiter(_) | Token::Other => {}
        }
        // An unterminated identifier can end with a character of several bytes.
        let last = text.get(text.len() - self.0.rest.len() - 1..)?;
        let digits = last.bytes().skip(1).take_while(u8::is_ascii_digit);
        let length = if last.starts_with('$') {
            1 + digits.count()
        } else {
            1
        };
        let (piece, rest) = last.split_at_checked(length)?;
        self.0.rest = rest;
        Some(piece)
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(starts_word)
}

fn starts_word(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || !byte.is_ascii()
}

fn continues_tag(byte: u8) -> bool {
    starts_word(byte) || byte.is_ascii_digit()
}

/// Returns the length of the block comment at the start of `text`. Block comments nest.
fn comment_length(text: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (2, 1_usize);
    while depth > 0 {
        (at, depth) = match text.get(at..at + 2)? {
            b"/*" => (at + 2, depth + 1),
            b"*/" => (at + 2, depth - 1),
            _ => (at + 1, depth),
        };
    }
    Some(at)
}

/// Returns the offset just past the quoted string that begins at `start`, or `None` if the string
/// is unterminated. `has_escapes` enables backslash escapes.
fn quoted_length(text: &str, start: usize, has_escapes: bool) -> Option<usize> {
    let bytes = text.as_bytes();
    let (quote, mut at) = (bytes[start], start + 1);
    loop {
        match *bytes.get(at)? {
            b'\\' if has_escapes => at += 2,
            byte if byte == quote && bytes.get(at + 1) == Some(&quote) => at += 2,
            byte if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}

/// Returns the length of the dollar-quoted string at the start of `text`, or 1 if the dollar sign
/// begins something else, such as a parameter.
fn dollar_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let tag = bytes[1..].iter().take_while(|it| continues_tag(**it));
    let end = 1 + tag.count();
    if bytes.get(end) != Some(&b'$') || bytes[1].is_ascii_digit() {
        return Some(1);
    }
    let (delimiter, body) = text.split_at(end + 1);
    body.find(delimiter).map(|at| at + 2 * delimiter.len())
}
