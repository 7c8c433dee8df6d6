//! A host on which any program that calls `getaddrinfo` crashes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::fixtures::serve_udp;
use crate::{enter, program, run};

/// The directory of the module and the files, where the dynamic loader looks for libraries.
const DIRECTORY: &str = "LD_LIBRARY_PATH";

const FILES: [(&str, &str); 3] = [
    ("nsswitch.conf", "hosts: foreign files dns\n"),
    ("hosts", "127.0.0.1 localhost in-hosts\n"),
    (
        "resolv.conf",
        "search a.test b.test\nnameserver 127.0.0.1\n",
    ),
];

/// Like [`enter_network`](crate::enter_network), with an NSS module that crashes its caller.
///
/// Three names resolve to 127.0.0.1: `in-hosts` through the hosts file, `in-dns` through the second
/// search domain, and `nss-only` through the module.
///
/// # Panics
/// If the inner run fails.
#[must_use]
pub fn enter_foreign_name_service() -> bool {
    let Some(compiler) = program("ROUNDSMAN_CC", "cc") else {
        return false;
    };
    let mut created = None;
    let is_inside = enter(|command| {
        command.env(DIRECTORY, created.insert(create_files(&compiler)));
    });
    if let Some(directory) = created {
        fs::remove_dir_all(directory).expect("the directory is ours");
    }
    if is_inside {
        let directory = PathBuf::from(env::var_os(DIRECTORY).expect("the outer run sets it"));
        for (name, _) in FILES {
            let paths = [directory.join(name), Path::new("/etc").join(name)];
            run(Command::new("mount").arg("--bind").args(paths));
        }
        serve_udp("127.0.0.1:53", |query| Some(respond(query)));
    }
    is_inside
}

fn create_files(compiler: &Path) -> PathBuf {
    let (process, thread) = (std::process::id(), std::thread::current().id());
    let directory = env::temp_dir().join(format!("roundsman-nss-{process}-{thread:?}"));
    fs::create_dir_all(&directory).expect("the temporary directory is writable");
    let source = ("module.c", include_str!("name_service.c"));
    for (name, text) in FILES.into_iter().chain([source]) {
        fs::write(directory.join(name), text).expect("the directory is writable");
    }
    let arguments = ["-shared", "-fPIC", "-o", "libnss_foreign.so.2", source.0];
    run(Command::new(compiler)
        .args(arguments)
        .current_dir(&directory));
    directory
}

/// The response of a name server with one A record.
fn respond(query: &[u8]) -> Vec<u8> {
    const NAME: &[u8] = b"\x06in-dns\x01b\x04test\0";
    const RECORD: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x01\0\x04\x7f\0\0\x01";
    let mut response = query.to_vec();
    let kind = query[12..].strip_prefix(NAME);
    // A response from a recursive server, with NOERROR or NXDOMAIN.
    response[2..4].copy_from_slice(&[0x81, if kind.is_some() { 0x80 } else { 0x83 }]);
    if kind == Some(b"\0\x01\0\x01") {
        response[7] = 1;
        response.extend(RECORD);
    }
    response
}
