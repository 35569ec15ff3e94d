//! Declares a group of operations.

/// Declares a wrapper around a session that groups related operations, and the session method that
/// returns the wrapper.
macro_rules! facet {
    ($name:ident, $method:ident, $objects:literal) => {
        #[doc = concat!("A session's operations on ", $objects, ".")]
        #[derive(Clone, Copy)]
        pub struct $name<'a>(&'a $crate::session::Session);

        impl std::ops::Deref for $name<'_> {
            type Target = $crate::session::Session;

            fn deref(&self) -> &Self::Target {
                self.0
            }
        }

        impl $crate::session::Session {
            #[doc = concat!("Returns the operations on ", $objects, ".")]
            #[inline]
            pub fn $method(&self) -> $name<'_> {
                $name(self)
            }
        }
    };
}

pub(super) use facet;
