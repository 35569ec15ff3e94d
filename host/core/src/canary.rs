//! Named faults that the simulator plants in the product, one at a time, to prove that it finds
//! them. Without the feature `canaries` every check is the constant `false`.

#[cfg(feature = "canaries")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Plants a fault in this thread, or removes it.
#[cfg(feature = "canaries")]
pub fn plant(name: Option<&'static str>) {
    PLANTED.set(name);
}

/// Whether the fault of this name is planted in this thread.
#[cfg(feature = "canaries")]
pub fn canary(name: &str) -> bool {
    PLANTED.get() == Some(name)
}

/// Whether the fault of this name is planted: never, in this build.
#[cfg(not(feature = "canaries"))]
#[inline(always)]
pub const fn canary(_name: &str) -> bool {
    false
}
