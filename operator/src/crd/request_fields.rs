//! The settings of HTTP requests that the executor http and a RaftConsumer share.

/// Adds the shared fields to a struct. The caller describes those whose description differs between the two resources.
///
/// `serde(flatten)` cannot replace this macro: it hides unknown fields, which the operator has to reject.
macro_rules! with_request_fields {
    (
        $(#[$($attribute:tt)*])*
        pub struct $name:ident { $($own_fields:tt)* }

        descriptions {
            $(#[doc = $headers_secret_name:tt])+ headers_secret_name,
            $(#[doc = $token_secret_name:tt])+ token_secret_name,
            $(#[doc = $ca_config_map_name:tt])+ ca_config_map_name,
            $(#[doc = $signing_secret_name:tt])+ signing_secret_name,
            $(#[doc = $parallel:tt])+ parallel,
            $(#[doc = $batch:tt])+ batch,
        }
    ) => {
        $(#[$($attribute)*])*
        pub struct $name {
            $($own_fields)*
            /// The format of the header Idempotency-Key; Plain by default. Quoted sends a string as the IETF draft for the header requires it.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(with = "IdempotencyKeyFormatSpec")]
            pub idempotency_key: Option<IdempotencyKeyFormatSpec>,
            /// The header Content-Type, such as application/json. The default is application/octet-stream.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(
                with = "String",
                length(max = 256),
                regex(pattern = r"^[!-.0-~]+/[!-~][ -~]*$")
            )]
            pub content_type: Option<String>,
            $(#[doc = $headers_secret_name])+
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(with = "String", length(min = 1, max = 253))]
            pub headers_secret_name: Option<String>,
            $(#[doc = $token_secret_name])+
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(with = "String", length(min = 1, max = 253))]
            pub token_secret_name: Option<String>,
            $(#[doc = $ca_config_map_name])+
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(with = "String", length(min = 1, max = 253))]
            pub ca_config_map_name: Option<String>,
            $(#[doc = $signing_secret_name])+
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(with = "String", length(min = 1, max = 253))]
            pub signing_secret_name: Option<String>,
            $(#[doc = $parallel])+
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(with = "i32", range(min = 1, max = 1_024))]
            pub parallel: Option<i32>,
            $(#[doc = $batch])+
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schemars(with = "i32", range(min = 1, max = 10_000))]
            pub batch: Option<i32>,
        }
    };
}
pub(super) use with_request_fields;
