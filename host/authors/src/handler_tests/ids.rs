//! The form of message ids in a test run.

/// The fixed prefix of all message ids in a test run. It is used to find message ids in text.
pub(super) const ORIGIN: u32 = 0xbe9c_0de5;

/// The length of a message id in hexadecimal digits.
pub(super) const ID_LENGTH: usize = 24;
