//! Declares a group of operations.

/// Declares a view of a session, and the session's method that returns it.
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
