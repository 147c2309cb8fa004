//! Reads certificates and keys as tools and editors save them: PEM in UTF-8 or UTF-16, or DER.

use rustls_pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{Error, PemObject},
};

use super::{TlsError, names::parse};

const BEGIN: &str = "-----BEGIN ";
/// The first byte of all DER here: the tag of a sequence.
const SEQUENCE: u8 = 0x30;

/// Reads the certificates in the content of a file. Errors call the file `what`.
pub fn read_certificates(what: &'static str, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = plain(content);
    if !text.contains(BEGIN) && content.first() == Some(&SEQUENCE) {
        return match parse(content) {
            Ok(_) => Ok(vec![content.to_vec().into()]),
            Err(_) => Err(TlsError::Unusable(format!(
                "{what} is neither PEM nor one certificate in DER; convert PKCS#12 or PKCS#7 with `openssl pkcs12` or \
                 `openssl pkcs7 -print_certs`"
            ))),
        };
    }
    let certificates = CertificateDer::pem_slice_iter(text.as_bytes());
    certificates.collect::<Result<_, _>>().map_err(|source| TlsError::Pem { what, source })
}

/// Reads the private key in the content of a file: PKCS#8, PKCS#1 or SEC1, without a passphrase.
pub fn read_private_key(content: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let unusable = |why: &str| TlsError::Unusable(why.to_owned());
    let text = plain(content);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(unusable("the private key is encrypted; remove its passphrase with `openssl pkey`"));
    }
    if !text.contains(BEGIN) && content.first() == Some(&SEQUENCE) {
        return PrivateKeyDer::try_from(content.to_vec()).map_err(|_| {
            unusable("the private key is encrypted or in an unknown format; convert it with `openssl pkey`")
        });
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|source| match source {
        Error::NoItemsFound => unusable("the key's file has no private key in PKCS#8, PKCS#1 or SEC1 format"),
        source => TlsError::Pem { what: "the private key", source },
    })
}

/// Returns PEM in the form that its parser expects. PEM is ASCII, so dropping all other bytes removes byte order marks
/// and decodes UTF-16. The parser silently skips a section that does not begin a line, as after `cat` of a file without
/// a final line break.
fn plain(content: &[u8]) -> String {
    let ascii: String = content.iter().filter(|byte| (1..0x80).contains(*byte)).copied().map(char::from).collect();
    let separated = ascii.replace(BEGIN, &format!("\n{BEGIN}"));
    separated.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect()
}
