//! Makes small random changes to an input.

use std::ops::Range;

use fastrand::Rng;

/// The maximum length of a mutated input, in bytes.
const INPUT_MAX: usize = 64 << 10;

/// Strings that often expose bugs in text parsers.
const ODD_TEXTS: &[&str] = &[
    "", " ", "\t", "\n", "\r\n", "\0", "\"", "'", "\\", "%", "%ff", "%0a", "-", "+", "*", "/", ".",
    ",", ";", ":", "=", "(", ")", "[", "]", "{", "}", "[]", "{}", "null", "true", "never", "1e999",
    "\\u0000", "\\ud800", "é", "İ", "€", "😀", "\u{85}", "\u{feff}", "\u{202e}", "\u{7f}",
];

/// The format of an input, which determines the mutations that are applied to it.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    /// Mutations mostly replace whole words, numbers and lines, so that the syntax often stays
    /// valid.
    Text,
    /// Mutations mostly overwrite bytes in place, so that length fields often stay correct.
    Binary,
}

/// Changes `input` in a few places. `donor` is another input of the same format.
pub(super) fn mutate(rng: &mut Rng, format: Format, input: &mut Vec<u8>, donor: &[u8]) {
    for _ in 0..pick(rng, &[1, 1, 1, 1, 2, 2, 3, 6]) {
        let (range, new) = match (format, rng.u8(..10)) {
            (_, 0) => resize(rng, input, donor),
            (_, 1) | (Format::Binary, _) => overwrite(rng, input, donor),
            (Format::Text, _) => reword(rng, input, donor),
        };
        *input = [&input[..range.start], &new, &input[range.end..]].concat();
        input.truncate(INPUT_MAX);
    }
}

/// A byte range of the input, and the bytes that replace it.
type Edit = (Range<usize>, Vec<u8>);

fn overwrite(rng: &mut Rng, input: &[u8], donor: &[u8]) -> Edit {
    let at = rng.usize(..=input.len());
    let old = input.get(at).copied().unwrap_or_default();
    let width = pick(rng, &[1, 2, 4, 8]);
    let new = match rng.u8(..9) {
        0 => vec![old ^ (1 << rng.u8(..8))],
        1 => vec![old.wrapping_add_signed(rng.i8(-3..=3))],
        2 => vec![rng.u8(..)],
        3 => boundary(rng).to_le_bytes()[..width].to_vec(),
        4 => boundary(rng).to_be_bytes()[16 - width..].to_vec(),
        5 => vec![0xff; width],
        // The largest variable-length integer of some width.
        6 => [vec![0xff; width + 1], vec![1]].concat(),
        7 => vec![0; span(rng, input).len()],
        _ => donor[span(rng, donor)].to_vec(),
    };
    (at..input.len().min(at + new.len()), new)
}

fn resize(rng: &mut Rng, input: &[u8], donor: &[u8]) -> Edit {
    let range = span(rng, input);
    match rng.u8(..4) {
        0 => (range.start..input.len(), Vec::new()),
        1 => (range, Vec::new()),
        2 => (range, donor[span(rng, donor)].to_vec()),
        _ => repeat(rng, input, range),
    }
}

fn reword(rng: &mut Rng, input: &[u8], donor: &[u8]) -> Edit {
    let classes: [fn(&u8) -> bool; 4] = [
        u8::is_ascii_alphanumeric,
        |byte| !b" \n\"'(),:=&[]{}".contains(byte),
        |byte| !b",\n".contains(byte),
        |byte| *byte != b'\n',
    ];
    let class = pick(rng, &classes);
    let range = run_of(rng, input, class);
    match rng.u8(..9) {
        0..3 => (
            run_of(rng, input, u8::is_ascii_digit),
            boundary(rng).to_string().into(),
        ),
        3..6 => (range, donor[run_of(rng, donor, class)].to_vec()),
        6 => (range, pick(rng, ODD_TEXTS).into()),
        7 => {
            let odd = pick(rng, ODD_TEXTS).repeat(pick(rng, &[1, 1, 2, 300]));
            (range.end..range.end, odd.into())
        }
        _ => {
            let end = input.len().min(range.end + rng.usize(..2));
            repeat(rng, input, range.start..end)
        }
    }
}

fn repeat(rng: &mut Rng, input: &[u8], range: Range<usize>) -> Edit {
    let times = pick(rng, &[2, 2, 2, 3, 17, 260]).min(INPUT_MAX / (range.len() + 1));
    (range.clone(), input[range].repeat(times))
}

/// Returns a small number, or a number near a power of ten or the limit of an integer type.
fn boundary(rng: &mut Rng) -> u128 {
    let edge = match rng.u8(..4) {
        0 => rng.u128(1..64),
        1 => 10_u128.pow(rng.u32(..20)),
        _ => 1 << pick(rng, &[0, 7, 8, 16, 31, 32, 53, 63, 64]),
    };
    edge - rng.u128(..2)
}

fn span(rng: &mut Rng, bytes: &[u8]) -> Range<usize> {
    let (start, longest) = (rng.usize(..=bytes.len()), pick(rng, &[2, 8, 32, 600]));
    start..bytes.len().min(start + rng.usize(1..=longest))
}

/// Picks a random maximal run of bytes that satisfy `class`. Returns an empty range if none do.
fn run_of(rng: &mut Rng, bytes: &[u8], class: fn(&u8) -> bool) -> Range<usize> {
    let from = rng.usize(..=bytes.len());
    let inside = (from..bytes.len())
        .chain(0..from)
        .find(|at| class(&bytes[*at]));
    let (before, after) = bytes.split_at(inside.unwrap_or(from));
    let back = before.iter().rev().take_while(|byte| class(byte)).count();
    before.len() - back..before.len() + after.iter().take_while(|byte| class(byte)).count()
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.usize(..all.len())]
}
