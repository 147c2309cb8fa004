//! The schema of the one public type that has one, for programs that describe their own API with `utoipa`.

use std::borrow::Cow;

use utoipa::{
    __dev::ComposeSchema,
    ToSchema,
    openapi::{RefOr, Schema},
};

use crate::api::documents::moves::MovesDoc;

// This is the trait that `derive(ToSchema)` implements, and needs of a type argument. It implies `PartialSchema`.
impl ComposeSchema for MovesDoc<'_> {
    #[inline]
    fn compose(_generics: Vec<RefOr<Schema>>) -> RefOr<Schema> {
        schema(&Self::name())
    }
}

impl ToSchema for MovesDoc<'_> {
    fn name() -> Cow<'static, str> {
        "Membership".into()
    }

    #[inline]
    fn schemas(all: &mut Vec<(String, RefOr<Schema>)>) {
        all.extend(["Member", "Move", "BlockedMoves", "NodeId", "Count"].map(|name| (name.to_owned(), schema(name))));
    }
}

// Inline, so that only a program that asks for a schema compiles their parser.
#[inline]
fn schema(name: &str) -> RefOr<Schema> {
    serde_json::from_value(super::parsed()["components"]["schemas"][name].take()).expect("the document has the schema")
}
