//! Captures output in memory, for tests of what commands print.

use std::cell::RefCell;
use std::io::{self, Write};
use std::rc::Rc;

/// A shared output buffer. A test gives one clone to a `Screen` and reads the output from another.
#[derive(Clone, Default)]
pub struct Captured(Rc<RefCell<Vec<u8>>>);

impl Captured {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.borrow()).into_owned()
    }
}

impl Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.borrow_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
