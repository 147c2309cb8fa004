//! Combines the sources of the settings: a flag wins over an environment variable, that over the file, and that over the
//! default.
//!
//! The functions that parse or print the keys are `#[inline]`, so that their large generic code is compiled in the CLI,
//! which is not optimized.

use std::path::Path;

use figment::{
    Figment,
    providers::{Format, Serialized, Toml},
    value::{Dict, Value},
};

use super::{Error, keys::Keys};

impl Keys {
    /// Combines these flags (which already have the environment's values) with the file and the defaults.
    ///
    /// # Errors
    /// [`Error::File`] or [`Error::Shape`].
    #[inline]
    pub fn layer(self, file: Option<&Path>) -> Result<Keys, Error> {
        let mut keys = self.layer_text(&read(file)?)?;
        keys.certs = keys.certs.or_else(|| Some(file?.with_file_name("certs")).filter(|dir| dir.is_dir()));
        Ok(keys)
    }

    /// Like [`Keys::layer`], with the text of the file.
    ///
    /// # Errors
    /// [`Error::Shape`].
    #[inline]
    pub fn layer_text(mut self, text: &str) -> Result<Keys, Error> {
        // `figment` would merge the flag's list of peers with the file's, and takes only paths that are UTF-8.
        let peers = self.peers.take();
        let key_file = self.key_file.take();
        let layers = Figment::from(given(&Keys::defaults())?).merge(Toml::string(text)).merge(given(&self)?);
        let keys: Keys = layers.extract().map_err(shape)?;
        Ok(Keys { peers: peers.or(keys.peers), key_file: key_file.or(keys.key_file), ..keys })
    }
}

/// A layer with only the keys that have a value, so that the others do not hide the layers below.
#[inline]
fn given(keys: &Keys) -> Result<Serialized<Dict>, Error> {
    let mut values = Value::serialize(keys).map_err(shape)?.into_dict().unwrap_or_default();
    values.retain(|_, value| !matches!(value, Value::Empty(..)));
    Ok(Serialized::defaults(values))
}

/// The text of the file, which is empty without one. `figment` would also take a missing file for an empty one.
pub(crate) fn read(file: Option<&Path>) -> Result<String, Error> {
    let Some(path) = file else { return Ok(String::new()) };
    std::fs::read_to_string(path).map_err(|why| Error::File { path: path.display().to_string(), why })
}

pub(crate) fn shape(error: figment::Error) -> Error {
    Error::Shape(Box::new(error))
}
