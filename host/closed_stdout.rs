//! Keeps a stdout that was closed at startup distinguishable from `>/dev/null`.
//!
//! Before `main`, Rust's runtime reopens a closed standard stream as a writable `/dev/null`, so
//! `oncue get` would remove a message that it printed nowhere. Afterwards that descriptor looks
//! exactly like Python's `subprocess.DEVNULL`, which is a valid request to discard the output. This
//! module therefore runs earlier and fills the gap with a read-only descriptor, which the commands
//! whose output must not be lost refuse.

use std::fs::File;
use std::os::fd::AsRawFd as _;

#[expect(
    unsafe_code,
    reason = "only a constructor runs before Rust's runtime; this one just opens files"
)]
#[used]
#[cfg_attr(
    target_vendor = "apple",
    unsafe(link_section = "__DATA,__mod_init_func")
)]
#[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
static CONSTRUCTOR: extern "C" fn() = reserve;

extern "C" fn reserve() {
    // A new file gets the lowest free descriptor. Stdin may be closed too, so two are opened.
    let files = [File::open("/dev/null"), File::open("/dev/null")];
    for file in files.into_iter().flatten() {
        if file.as_raw_fd() == 1 {
            std::mem::forget(file);
        }
    }
}
