//! Checks that a root certificate may issue certificates. rustls reads only the name and key of a
//! root, whereas libpq also checks its validity period, basic constraints and key usage.

use tokio_rustls::rustls::pki_types::UnixTime;

use super::verifier::{VERSION_TAG, split_element};

const BOOLEAN_TAG: u8 = 0x01;
const EXTENSIONS_TAG: u8 = 0xa3;

/// The object identifier 2.5.29.15.
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];

/// The object identifier 2.5.29.19.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];

/// The bit `keyCertSign` in the first byte of a key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

/// Returns whether `root` is the certificate of an authority, and is valid at `now`.
pub(super) fn may_issue(root: &[u8], now: UnixTime) -> bool {
    check(root, now.as_secs().cast_signed()).unwrap_or(false)
}

/// Returns whether the DER certificate `root` may issue certificates and is valid at the Unix time
/// `now`. Returns `None` if the certificate lacks a required field.
fn check(root: &[u8], now: i64) -> Option<bool> {
    let mut fields = elements(contents(contents(root)?)?).peekable();
    let is_version_1 = fields.next_if(|(tag, _)| *tag == VERSION_TAG).is_none();
    // The serial number, signature algorithm and issuer come first.
    let (not_before, rest) = split_element(fields.nth(3)?.1)?;
    let is_current = (unix_time(not_before)?..=unix_time(contents(rest)?)?).contains(&now);
    if is_version_1 {
        return Some(is_current);
    }
    let extensions = contents(fields.find(|(tag, _)| *tag == EXTENSIONS_TAG)?.1)?;
    let is_authority = extension(extensions, BASIC_CONSTRAINTS)
        .map(|value| matches!(value, [BOOLEAN_TAG, 1, 1..=u8::MAX, ..]));
    let may_sign = extension(extensions, KEY_USAGE)
        .map(|value| matches!(value, [_, bits, ..] if bits & SIGNS_CERTIFICATES != 0));
    // As in OpenSSL, one of the extensions must allow issuing, and neither may forbid it.
    Some(is_current && is_authority.or(may_sign)? && may_sign.unwrap_or(true))
}

/// Returns the contents of the value of the extension `id`.
fn extension<'a>(extensions: &'a [u8], id: &[u8]) -> Option<&'a [u8]> {
    let (_, found) = elements(extensions).find(|(_, it)| contents(it) == Some(id))?;
    contents(elements(found).last()?.1)
}

fn contents(der: &[u8]) -> Option<&[u8]> {
    Some(split_element(der)?.0)
}

/// Returns the tag and contents of each consecutive DER element.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, (element, rest)) = (*der.first()?, split_element(der)?);
        der = rest;
        Some((tag, element))
    })
}

/// Converts `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ` to seconds since 1970.
fn unix_time(text: &[u8]) -> Option<i64> {
    let pairs = text.strip_suffix(b"Z")?.chunks(2);
    let pairs = pairs.map(|pair| str::from_utf8(pair).ok()?.parse().ok());
    let pairs: Vec<i64> = pairs.collect::<Option<_>>()?;
    let (year, &[month, day, hour, minute, second]) = pairs.split_last_chunk::<5>()?;
    let year = match *year {
        [year @ 0..50] => 2000 + year,
        [year] => 1900 + year,
        [century, year] => century * 100 + year,
        _ => return None,
    };
    // This is Hinnant's `days_from_civil`. Its years begin in March, so that a leap day comes last.
    let (year, month) = (year - i64::from(month <= 2), (month + 9) % 12);
    let leap_days = year / 4 - year / 100 + year / 400;
    let days = year * 365 + leap_days + (153 * month + 2) / 5 + day - 719_469;
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_time_formats_are_converted() {
        assert_eq!(unix_time(b"700101000000Z"), Some(0));
        assert_eq!(unix_time(b"380119031407Z"), Some(i32::MAX.into()));
        assert_eq!(unix_time(b"21060207062815Z"), Some(u32::MAX.into()));
        assert_eq!(unix_time(b"7001010000Z"), None);
    }
}
