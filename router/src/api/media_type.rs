//! Media types, of bodies and of stored values.

use http::HeaderValue;

/// The type and subtype in lower case, without parameters.
pub(crate) fn essence(media_type: &str) -> String {
    media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Whether the type is JSON, or a format based on JSON.
pub(crate) fn is_json(media_type: &str) -> bool {
    let essence = essence(media_type);
    let suffixed = essence.split_once('/').and_then(|(_, subtype)| subtype.strip_suffix("+json"));
    essence == "application/json" || suffixed.is_some_and(|word| !word.is_empty())
}

/// Whether a browser shows the type as text, and runs nothing in it.
pub(crate) fn is_inert(media_type: &str) -> bool {
    is_json(media_type) || essence(media_type) == "text/plain"
}

/// Whether a body of this type is read as a JSON document: JSON, or a form, because `curl -d` sends everything as a
/// form. Pages of other sites can send forms, too, but they are refused by their origin.
pub(crate) fn is_document(given: &HeaderValue) -> bool {
    let given = given.to_str().unwrap_or_default();
    is_json(given) || essence(given) == "application/x-www-form-urlencoded"
}

/// Whether the type can be stored and sent again: a type and a subtype, with only characters that a header can carry.
pub(crate) fn is_sound(media_type: &str) -> bool {
    let token = |text: &str| {
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
    };
    let sound = essence(media_type).split_once('/').is_some_and(|(of, sub)| token(of) && token(sub));
    sound && media_type.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}
