//! Which right each route needs, and what each caller may see.

mod extract;
pub(crate) mod login;
pub(crate) mod rights;
pub(crate) mod sight;

pub(crate) use extract::{Csrf, Who, holder_of, not_permitted};
