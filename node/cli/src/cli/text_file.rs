//! Reads small text files as editors save them.

use std::{fs::File, io::Read, path::Path};

use crate::common::failure::Failure;

/// The text of a file of at most `most` bytes, in UTF-8 or, with a byte order mark, in UTF-16. Its lines end with LF.
pub(super) fn read(path: &Path, most: usize) -> Result<String, Failure> {
    let wrong = |why: &dyn std::fmt::Display| Failure::usage(format!("{}: {why}", path.display()));
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| wrong(&error))?;
    file.take(2 * most as u64 + 3).read_to_end(&mut bytes).map_err(|error| wrong(&error))?;
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match &bytes[..] {
        _ if bytes.len() > 2 * most + 2 => return Err(wrong(&format!("the file is larger than {} KiB", most >> 10))),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    let text = text
        .filter(|text| !text.contains('\0'))
        .ok_or_else(|| wrong(&"the file is not valid UTF-8; save it as UTF-8"))?;
    match text.len() <= most {
        true => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        false => Err(wrong(&format!("the file is larger than {} KiB", most >> 10))),
    }
}
