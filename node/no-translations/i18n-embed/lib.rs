//! A stand-in for `i18n-embed` that loads no translations.
//!
//! `age` translates its error messages with Fluent, which takes more crates than all its cryptography. Wardlock words
//! those errors itself, so this crate and its two neighbors offer only the names that `age` mentions. They never see a
//! key or any data. If `age` ever needs more, the build fails.

#![allow(missing_docs, reason = "the real crate documents these names")]

use unic_langid::LanguageIdentifier;

pub mod unic_langid {
    pub type LanguageIdentifier = String;
}

pub mod fluent {
    pub use crate::fluent_language_loader;

    pub struct FluentLanguageLoader;

    impl FluentLanguageLoader {
        pub fn set_use_isolating(&self, _: bool) {}
    }

    impl crate::LanguageLoader for FluentLanguageLoader {}
}

#[macro_export]
macro_rules! fluent_language_loader {
    () => {
        $crate::fluent::FluentLanguageLoader
    };
}

pub type I18nEmbedError = std::convert::Infallible;
type Selected = Result<Vec<LanguageIdentifier>, I18nEmbedError>;

pub trait I18nAssets {}

impl<T> I18nAssets for T {}

pub trait LanguageLoader {
    fn load_languages(&self, _: &dyn I18nAssets, _: &[LanguageIdentifier]) -> Result<(), I18nEmbedError> {
        Ok(())
    }
}

pub trait Localizer {
    fn language_loader(&self) -> &dyn LanguageLoader;
    fn i18n_assets(&self) -> &dyn I18nAssets;
    fn select(&self, requested: &[LanguageIdentifier]) -> Selected;
}

pub fn select(_: &dyn LanguageLoader, _: &dyn I18nAssets, _: &[LanguageIdentifier]) -> Selected {
    Ok(Vec::new())
}
