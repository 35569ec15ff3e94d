//! Finds the numbers in JSON text that parsing would round.
//!
//! `serde_json` holds a number in 64 bits. Two different amounts could therefore compare as equal,
//! and a handler could get another input than the test case shows.

/// The most significant digits that are needed to identify a 64-bit float.
const FLOAT_DIGITS: usize = 17;

/// Returns the first number in valid JSON that fits neither a 64-bit integer nor a 64-bit float.
pub(super) fn first_rounded(json: &str) -> Option<&str> {
    let mut rest = json;
    loop {
        rest = &rest[rest.find(|it: char| it == '"' || it == '-' || it.is_ascii_digit())?..];
        if rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            strings.next()?.ok()?;
            rest = &rest[strings.byte_offset()..];
            continue;
        }
        let end = rest.find(|it: char| !it.is_ascii_digit() && !"+-.eE".contains(it));
        let (number, after) = rest.split_at(end.unwrap_or(rest.len()));
        if !is_exact(number) {
            return Some(number);
        }
        rest = after;
    }
}

fn is_exact(number: &str) -> bool {
    if number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return true;
    }
    let Ok(float) = number.parse::<f64>() else {
        return false;
    };
    let digits = significant_digits(number);
    // A float is printed either in its shortest form or, as in C, with a fixed number of digits.
    let precision = digits.len().clamp(1, FLOAT_DIGITS) - 1;
    let forms = [format!("{float:e}"), format!("{float:.precision$e}")];
    forms.iter().any(|form| significant_digits(form) == digits)
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    let digits: String = mantissa.chars().filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_that_would_lose_digits_is_found() {
        let exact = r#"{"\"100000000000000000001": [true, 18446744073709551615, -0.0, 12.50, 1E+20,
            0.30000000000000004, 0.10000000000000001]}"#;
        assert_eq!(first_rounded(exact), None);
        for number in ["100000000000000000001", "-9007199254740993.0", "1e-999"] {
            assert_eq!(first_rounded(&format!("[1, {number}]")), Some(number));
        }
    }
}
