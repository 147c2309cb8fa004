//! A stand-in for `i18n-embed-fl`. The neighboring `i18n-embed` gives the reason.

/// Returns the id of a message, such as `err-no-matching-keys`, in place of its translation.
#[macro_export]
macro_rules! fl {
    ($loader:expr, $id:literal $($arguments:tt)*) => {
        ::std::string::String::from($id)
    };
}
