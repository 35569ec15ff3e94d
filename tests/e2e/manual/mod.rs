//! Runs the worked examples of the manual's how-to pages, and checks the output that they show.

/// Expands to the text of a page in `host/docs/operate`.
macro_rules! page {
    ($name:literal) => {
        include_str!(concat!("../../../host/docs/operate/", $name, ".md"))
    };
}

mod machines;
mod one_host;
pub mod terminal;
