//! The cipher suites that old devices know, and the keys derived for them.
//!
//! Start reading at [`SUITES`].
//! Does not know messages or records.

use ring::{digest, hmac};

use super::record::Cipher;

/// One way to agree on a secret, and to use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Suite {
    pub(crate) id: u16,
    /// The client makes the secret and sends it under the server's RSA key.
    pub(crate) is_sent: bool,
    pub(crate) key: usize,
    pub(crate) mode: Mode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Gcm,
    CbcSha1,
    CbcSha256,
    CbcSha384,
}

const fn suite(id: u16, is_sent: bool, key: usize, mode: Mode) -> Suite {
    Suite {
        id,
        is_sent,
        key,
        mode,
    }
}

/// The preferred first. What rustls speaks has been offered before.
pub(crate) const SUITES: [Suite; 14] = [
    suite(0xC024, false, 32, Mode::CbcSha384),
    suite(0xC028, false, 32, Mode::CbcSha384),
    suite(0xC023, false, 16, Mode::CbcSha256),
    suite(0xC027, false, 16, Mode::CbcSha256),
    suite(0xC00A, false, 32, Mode::CbcSha1),
    suite(0xC009, false, 16, Mode::CbcSha1),
    suite(0xC014, false, 32, Mode::CbcSha1),
    suite(0xC013, false, 16, Mode::CbcSha1),
    suite(0x009D, true, 32, Mode::Gcm),
    suite(0x009C, true, 16, Mode::Gcm),
    suite(0x003D, true, 32, Mode::CbcSha256),
    suite(0x003C, true, 16, Mode::CbcSha256),
    suite(0x0035, true, 32, Mode::CbcSha1),
    suite(0x002F, true, 16, Mode::CbcSha1),
];

/// What both sides know after the key exchange.
pub(crate) struct Secrets {
    suite: Suite,
    master: [u8; 48],
}

impl Secrets {
    /// `randoms`: the client's and the server's.
    pub(crate) fn new(suite: Suite, shared: &[u8], randoms: [&[u8]; 2]) -> Self {
        let mut master = [0; 48];
        derive(
            suite,
            shared,
            "master secret",
            &randoms.concat(),
            &mut master,
        );
        Self { suite, master }
    }

    /// What seals the client's records, and what opens the server's.
    pub(crate) fn ciphers(&self, [client, server]: [&[u8]; 2]) -> [Cipher; 2] {
        let Suite { key, mode, .. } = self.suite;
        let (mac, salt) = match mode {
            Mode::Gcm => (0, 4),
            Mode::CbcSha1 => (20, 0),
            Mode::CbcSha256 => (32, 0),
            Mode::CbcSha384 => (48, 0),
        };
        let mut block = vec![0; 2 * (mac + key + salt)];
        let randoms = [server, client].concat();
        derive(
            self.suite,
            &self.master,
            "key expansion",
            &randoms,
            &mut block,
        );
        let (macs, rest) = block.split_at(2 * mac);
        let (keys, salts) = rest.split_at(2 * key);
        [0, 1].map(|side| {
            let part = |of: &[u8], length| of[side * length..][..length].to_vec();
            Cipher::new(mode, &part(macs, mac), &part(keys, key), &part(salts, salt))
        })
    }

    /// What `side` says once it has heard and said `all`.
    pub(crate) fn finished(&self, side: &str, all: &[u8]) -> [u8; 12] {
        let hash = match is_long(self.suite) {
            true => digest::digest(&digest::SHA384, all),
            false => digest::digest(&digest::SHA256, all),
        };
        let mut finished = [0; 12];
        derive(self.suite, &self.master, side, hash.as_ref(), &mut finished);
        finished
    }
}

fn is_long(suite: Suite) -> bool {
    matches!(
        (suite.mode, suite.key),
        (Mode::Gcm, 32) | (Mode::CbcSha384, _)
    )
}

/// RFC 5246 §5.
fn derive(suite: Suite, secret: &[u8], label: &str, seed: &[u8], out: &mut [u8]) {
    let key = match is_long(suite) {
        true => hmac::Key::new(hmac::HMAC_SHA384, secret),
        false => hmac::Key::new(hmac::HMAC_SHA256, secret),
    };
    let seed = [label.as_bytes(), seed].concat();
    let mut link = hmac::sign(&key, &seed);
    for part in out.chunks_mut(link.as_ref().len()) {
        let block = hmac::sign(&key, &[link.as_ref(), &seed].concat());
        part.copy_from_slice(&block.as_ref()[..part.len()]);
        link = hmac::sign(&key, link.as_ref());
    }
}
