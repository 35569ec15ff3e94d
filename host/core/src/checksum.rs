//! A checksum that is the same on every platform and in every version. It detects accidental
//! differences, and is not a security measure.

/// Returns the 64-bit FNV-1a hash of a sequence of strings.
pub(crate) fn checksum<'a>(parts: impl IntoIterator<Item = &'a str>) -> u64 {
    const START: u64 = 0xcbf2_9ce4_8422_2325;
    const FACTOR: u64 = 0x0100_0000_01b3;
    // This byte never occurs in UTF-8, so it separates the parts unambiguously.
    const END: u8 = 0xff;
    let bytes = parts.into_iter().flat_map(|part| part.bytes().chain([END]));
    bytes.fold(START, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(FACTOR)
    })
}
