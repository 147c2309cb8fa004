//! Decrypts and decompresses a backup while it is read. Its first bytes tell the layers, not its name.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use age::{DecryptError, Decryptor, armor::ArmoredReader};
use flate2::bufread::GzDecoder;

use super::{
    file::{AGE, AGE_ARMOR, GZIP},
    keys::Identity,
};

/// Maximum size of an age header. The library sets no limit, and its time to parse one grows with the square.
pub(super) const AGE_HEADER_BYTES: usize = 32 << 10;

type Input<'a> = Box<dyn Read + 'a>;

/// A backup without its layers.
pub struct Unpacked<'a> {
    /// The input of [`read`](super::read).
    pub content: Input<'a>,
    /// Whether it had a gzip layer.
    pub is_compressed: bool,
    /// Whether it had an age layer.
    pub is_encrypted: bool,
}

impl<'a> Unpacked<'a> {
    /// Reads the start of `input`. An encrypted backup needs the private key of one of its recipients.
    pub fn open(mut input: Input<'a>, identities: &[Identity]) -> io::Result<Unpacked<'a>> {
        if peek(&mut input, AGE_ARMOR.len())? == AGE_ARMOR {
            input = Box::new(Decoder { inner: ArmoredReader::new(input), format: "age" });
        }
        let is_encrypted = peek(&mut input, AGE.len())? == AGE;
        if is_encrypted {
            input = decrypt(input, identities)?;
        }
        let is_compressed = peek(&mut input, GZIP.len())? == GZIP;
        if is_compressed {
            input = Box::new(Decoder { inner: Gzip(Some(GzDecoder::new(BufReader::new(input)))), format: "gzip" });
        }
        Ok(Unpacked { content: input, is_compressed, is_encrypted })
    }
}

/// Returns up to this many bytes, and leaves them in `input`.
fn peek(input: &mut Input<'_>, bytes: usize) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    input.by_ref().take(bytes as u64).read_to_end(&mut start)?;
    let rest = std::mem::replace(input, Box::new(io::empty()));
    *input = Box::new(Cursor::new(start.clone()).chain(rest));
    Ok(start)
}

fn decrypt<'a>(mut input: Input<'a>, identities: &[Identity]) -> io::Result<Input<'a>> {
    let ends_header = |line: &[u8]| line.starts_with(b"--- ") && line.ends_with(b"\n");
    if !peek(&mut input, AGE_HEADER_BYTES)?.split_inclusive(|byte| *byte == b'\n').any(ends_header) {
        return Err(damaged("age"));
    }
    let refused = |error| match error {
        DecryptError::NoMatchingKeys if identities.is_empty() => {
            io::Error::other("the backup is encrypted: give the file with its private key as --identity")
        }
        DecryptError::NoMatchingKeys => io::Error::other("the backup is not encrypted to any key of --identity"),
        DecryptError::Io(error) => explain(error, "age"),
        _ => damaged("age"),
    };
    let decryptor = Decryptor::new_buffered(BufReader::new(input)).map_err(refused)?;
    if decryptor.is_scrypt() {
        return Err(io::Error::other("the backup has a passphrase: pipe it through `age -d`, and give - as the file"));
    }
    let inner = decryptor.decrypt(identities.iter().map(|key| &key.0 as &dyn age::Identity)).map_err(refused)?;
    Ok(Box::new(Decoder { inner, format: "age" }))
}

/// Reads all members of a gzip file. Like `gzip`, it accepts the zeros with which a tape or `dd` fills the last block.
struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let count = member.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let rest = member.get_mut();
            let has_more = rest.fill_buf()?.first().is_some_and(|byte| *byte != 0);
            if !has_more && rest.bytes().find(|byte| !matches!(byte, Ok(0))).transpose()?.is_some() {
                return Err(ErrorKind::InvalidData.into());
            }
            self.0 = self.0.take().filter(|_| has_more).map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// Words the errors of a library's reader.
struct Decoder<R> {
    inner: R,
    format: &'static str,
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).map_err(|error| explain(error, self.format))
    }
}

/// Errors of the input and of outer layers have other kinds, and pass unchanged.
fn explain(error: io::Error, format: &str) -> io::Error {
    match error.kind() {
        ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof => damaged(format),
        _ => error,
    }
}

fn damaged(format: &str) -> io::Error {
    io::Error::other(format!("the backup is truncated or damaged: its {format} data is invalid"))
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, read::GzEncoder};

    use super::*;

    #[test]
    fn only_zeros_may_follow_the_members_of_a_gzip_file() {
        let unpacked = |tail: &'static [u8]| {
            let [one, two] = [&b"one"[..], b"two"].map(|text| GzEncoder::new(text, Compression::fast()));
            io::read_to_string(Unpacked::open(Box::new(one.chain(two).chain(tail)), &[])?.content)
        };
        assert_eq!(unpacked(b"").unwrap(), "onetwo");
        assert_eq!(unpacked(&[0; 10_000]).unwrap(), "onetwo");
        assert!(unpacked(b"\0\0x").is_err() && unpacked(b"x").is_err());
    }
}
