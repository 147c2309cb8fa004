//! Plain HTTP over a socket, so that a request is sent exactly as the test writes it.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

use serde_json::Value;

/// Lets the gateway retry for as long as it can. Unlike a test, it can safely retry a write whose outcome is unknown.
pub const LONGEST_TIMEOUT: (&str, &str) = ("x-wardlock-timeout", "60");

/// An HTTP response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    /// Status line and headers.
    pub head: String,
    pub body: String,
}

impl Answer {
    /// The body.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }

    /// A string field of the body.
    pub fn text(&self, field: &str) -> String {
        self.json()[field].as_str().unwrap_or_else(|| panic!("no {field}: {self:?}")).to_owned()
    }

    /// An integer field of the body.
    pub fn number(&self, field: &str) -> u64 {
        self.json()[field].as_u64().unwrap_or_else(|| panic!("no {field}: {self:?}"))
    }

    /// A header, by its name in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head
            .lines()
            .skip(1)
            .filter_map(|line| line.split_once(':'))
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
    }

    /// Checks that the response is a valid problem document, and returns its `code`.
    pub fn problem(&self) -> String {
        assert_eq!(self.header("content-type"), Some("application/problem+json"), "{self:?}");
        assert_eq!(self.number("status"), u64::from(self.status), "{self:?}");
        for field in ["type", "title", "detail"] {
            assert!(!self.text(field).is_empty(), "{self:?}");
        }
        self.text("code")
    }
}

/// Sends one request to a gateway on loopback, and reads the response.
pub fn exchange(port: u16, method: &str, path: &str, body: &[u8], headers: &[(&str, &str)]) -> io::Result<Answer> {
    let mut stream = begin(port, method, path, body, headers)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer).into_owned();
    let status = answer.split_whitespace().nth(1).and_then(|status| status.parse().ok());
    let status = status.ok_or_else(|| io::Error::other(format!("no HTTP: {answer:?}")))?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    Ok(Answer { status, head: head.to_owned(), body: body.to_owned() })
}

/// Sends a request, and returns the stream that carries the response.
pub fn begin(port: u16, method: &str, path: &str, body: &[u8], headers: &[(&str, &str)]) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(2 * super::TIMEOUT))?;
    let mut request = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
    for (name, value) in headers {
        request += &format!("{name}: {value}\r\n");
    }
    if !body.is_empty() {
        request += &format!("Content-Length: {}\r\n", body.len());
    }
    stream.write_all(request.as_bytes())?;
    stream.write_all(b"\r\n")?;
    stream.write_all(body)?;
    Ok(stream)
}
