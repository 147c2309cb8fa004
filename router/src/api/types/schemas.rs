//! The JSON Schemas of the types that have no rule.

use utoipa::{
    PartialSchema, ToSchema,
    openapi::{
        KnownFormat, RefOr, Schema, SchemaFormat, Type,
        schema::{AnyOfBuilder, ObjectBuilder, SchemaType},
    },
};
use wardlock_protocol::limits;

use super::{Address, Json, LockFilter, Metadata, rules::text};
use crate::api::documents::common::{Rfc3339, Seconds};

macro_rules! schemas {
    ($($name:ident $(as $public:literal)? = $schema:expr;)+) => {$(
        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                $schema.into()
            }
        }

        impl ToSchema for $name {
            $(fn name() -> std::borrow::Cow<'static, str> {
                $public.into()
            })?
        }
    )+};
}

schemas! {
    Rfc3339 as "Timestamp" = ObjectBuilder::new()
        .schema_type(Type::String)
        .format(Some(SchemaFormat::KnownFormat(KnownFormat::DateTime)));
    Seconds = ObjectBuilder::new().schema_type(Type::Number).minimum(Some(0)).description(Some("In seconds."));
    Json as "JsonValue" = ObjectBuilder::new().schema_type(SchemaType::AnyValue).description(Some("Any JSON value."));
    LockFilter = ObjectBuilder::new()
        .schema_type(Type::Boolean)
        .enum_values(Some([true]))
        .description(Some("A filter of the list of locks, which can only be true."));
    Metadata = ObjectBuilder::new()
        .schema_type(Type::Object)
        .additional_properties(Some(ObjectBuilder::new().schema_type(Type::String)))
        .max_properties(Some(limits::METADATA_ENTRIES))
        .description(Some(format!("Strings for people, at most {} bytes in all.", limits::METADATA_BYTES)));
    Address = Schema::AnyOf(AnyOfBuilder::new()
        .item(text(1, limits::ADDRESS_BYTES).schema()
            .pattern(Some(r"^[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*\.?$"))
            .description(Some("A host name or an IPv4 address, but no wildcard, multicast or broadcast address."))
            .examples(["10.0.0.7"]))
        .item(ObjectBuilder::new()
            .schema_type(Type::String)
            .format(Some(SchemaFormat::KnownFormat(KnownFormat::Ipv6)))
            .description(Some("An IPv6 address, but no wildcard or multicast address.")))
        .build());
}
