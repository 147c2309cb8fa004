//! A stand-in for `rust-embed`. The neighboring `i18n-embed` gives the reason.

use proc_macro::TokenStream;

/// Embeds no files, and implements nothing.
#[proc_macro_derive(RustEmbed, attributes(folder))]
pub fn derive(_: TokenStream) -> TokenStream {
    TokenStream::new()
}
