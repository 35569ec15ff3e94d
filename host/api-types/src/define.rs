//! The macro that defines a response type in both of its forms.

/// Defines each API struct twice: a strict version that the host serialises, and a lenient version
/// in a `client` module that clients deserialise.
///
/// One struct cannot serve both purposes. Clients need `#[serde(default)]`, which would make every
/// field optional in the OpenAPI document. Clients must also accept unknown values, which the
/// host's name, enum and attribute types reject.
///
/// - `struct QueueView as Queue` names the OpenAPI schema.
/// - `name: QueueName as String` gives the field's type on the host, then its type in JSON. The
///   schema and the client's struct use the second.
/// - Fields in a trailing `internal` block exist only on the host and are never serialised.
/// - Doc comments become the descriptions in the OpenAPI document.
/// - An extra `derive` applies to the host's struct only.
macro_rules! api_types {
    ($(
        $(#[doc = $doc:tt])*
        $(#[derive $derives:tt])?
        pub struct $name:ident $(as $schema:ident)? {$(
            $(#[doc = $field_doc:tt])*
            $(#[serde $serde:tt])?
            $(#[schema $options:tt])?
            pub $field:ident: $host:ty $(as $json:ty)?,
        )*}
        $(internal {$(
            $(#[doc = $internal_doc:tt])*
            pub $internal:ident: $internal_type:ty,
        )*})?
    )*) => {
        $(
            $(#[doc = $doc])*
            #[derive(Clone, Debug, serde::Serialize, utoipa::ToSchema)]
            $(#[derive $derives])?
            #[serde(rename_all = "kebab-case")]
            $(#[schema(as = $schema)])?
            pub struct $name {
                $(
                    $(#[doc = $field_doc])*
                    $(#[serde $serde])?
                    $(#[schema $options])?
                    $(#[schema(value_type = $json)])?
                    pub $field: $host,
                )*
                $($(
                    $(#[doc = $internal_doc])*
                    #[serde(skip)]
                    pub $internal: $internal_type,
                )*)?
            }
        )*

        pub(crate) mod client {
            #[allow(unused_imports, reason = "some modules refer to no type of another")]
            use crate::client::*;

            $(
                $(#[doc = $doc])*
                #[derive(Clone, Debug, Default, serde::Deserialize)]
                #[serde(default, rename_all = "kebab-case")]
                pub struct $name {$(
                    $(#[doc = $field_doc])*
                    $(#[serde $serde])?
                    pub $field: first_type!($($json,)? $host),
                )*}
            )*
        }
    };
}

/// Takes one or two types and expands to the first.
macro_rules! first_type {
    ($first:ty $(, $second:ty)?) => {
        $first
    };
}
