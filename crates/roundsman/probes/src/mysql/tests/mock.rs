//! The packets of a scripted server.

use std::io::{Read, Write};

pub(super) const NATIVE: &str = "mysql_native_password";
pub(super) const SHA2: &str = "caching_sha2_password";
pub(super) const NONCE: &[u8; 20] = b"abcdefghijklmnopqrst";
pub(super) const OK: &[u8] = b"\0\0\0\x02\0\0\0";
pub(super) const END: &[u8] = b"\xfe\0\0\x02\0";

pub(super) fn packet(sequence: u8, payload: &[u8]) -> Vec<u8> {
    [&payload.len().to_le_bytes()[..3], &[sequence], payload].concat()
}

pub(super) fn write(stream: &mut impl Write, sequence: u8, payload: &[u8]) {
    let _ = stream.write_all(&packet(sequence, payload));
}

/// Returns `None` when the client has closed the connection.
pub(super) fn read(stream: &mut impl Read) -> Option<Vec<u8>> {
    let mut header = [0; 4];
    stream.read_exact(&mut header).ok()?;
    header[3] = 0;
    let mut payload = vec![0; u32::from_le_bytes(header) as usize];
    stream.read_exact(&mut payload).ok()?;
    Some(payload)
}

pub(super) fn greeting(plugin: &str, offers_tls: bool) -> Vec<u8> {
    let flags = [0xff, if offers_tls { 0xff } else { 0xf7 }];
    let middle = b"\x2d\x02\0\xff\0\x15\0\0\0\0\0\0\0\0\0\0";
    let start = b"\x0a9.0.0\0\x01\0\0\0";
    [
        start,
        &NONCE[..8],
        b"\0",
        &flags,
        middle,
        &NONCE[8..],
        b"\0",
        plugin.as_bytes(),
        b"\0",
    ]
    .concat()
}

pub(super) fn switch(plugin: &str) -> Vec<u8> {
    [b"\xfe", plugin.as_bytes(), b"\0", NONCE, b"\0"].concat()
}

pub(super) fn error(code: u16, message: &str) -> Vec<u8> {
    [
        b"\xff",
        &code.to_le_bytes()[..],
        b"#HY000",
        message.as_bytes(),
    ]
    .concat()
}

/// Accepts any login, and reads the first command.
pub(super) fn logged_in(stream: &mut (impl Read + Write)) {
    write(stream, 0, &greeting(NATIVE, false));
    read(stream);
    write(stream, 2, OK);
    read(stream);
}
