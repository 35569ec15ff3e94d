//! Generated bindings for `wit/`. They come from a single world with all imports and exports, so
//! that every style shares one set of types.
//!
//! `queues` and `budget` are linked by hand ([`super::queues`], [`super::budget`]) because they
//! need the `wasmtime::Store` itself. Their generated traits are unused.

#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]

wasmtime::component::bindgen!({
    path: "../../wit",
    world: "oncue:handler/host",
    imports: {
        default: trappable,
        "oncue:handler/unit-of-work": async | trappable,
        // On a remote worker these calls may wait for the store's owner.
        "wasi:keyvalue/store.[method]bucket.get": async | trappable,
        "wasi:keyvalue/store.[method]bucket.set": async | trappable,
        "wasi:keyvalue/store.[method]bucket.delete": async | trappable,
        "wasi:keyvalue/store.[method]bucket.exists": async | trappable,
        "wasi:keyvalue/store.[method]bucket.list-keys": async | trappable,
        "wasi:keyvalue/atomics.[static]cas.new": async | trappable,
        "wasi:keyvalue/atomics.increment": async | trappable,
        "wasi:keyvalue/atomics.swap": async | trappable,
        "wasi:keyvalue/batch": async | trappable,
    },
    exports: { default: async },
    with: {
        "oncue:handler/types.message": crate::interfaces::types::MessageHandle,
        "wasi:keyvalue/store.bucket": crate::interfaces::keyvalue::Bucket,
        "wasi:keyvalue/atomics.cas": crate::interfaces::keyvalue::Swap,
    },
});
