//! Opens a file only if another user could open it too.
//!
//! The path is followed one name at a time, and each check is on an open descriptor, so that the other
//! user cannot swap a file or link in between. Links stay below the given root, as they do in a container.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};
use rustix::io::Errno;

/// The kernel's limit on the links in one path.
const LINKS_MAX: u32 = 40;

const READ: u32 = 4;
const SEARCH: u32 = 1;

// The tags of the entries in an access control list.
const NAMED_USER: u16 = 2;
const OWNING_GROUP: u16 = 4;
const NAMED_GROUP: u16 = 8;

#[derive(Debug)]
pub(super) struct User {
    pub(super) id: u32,
    pub(super) groups: Vec<u32>,
}

/// An entry of an access control list.
struct Entry {
    tag: u16,
    rights: u32,
    id: u32,
}

/// Opens the regular file at `path` below `root`. With `other`, that user must be able to read it too.
pub(super) fn open(root: &Path, path: &Path, other: Option<&User>) -> io::Result<File> {
    let require = |file: &File, right: u32| match other {
        Some(user) if user.rights(file)? & right == 0 => Err(io::Error::other(
            "its permissions do not show that the node's user may read it",
        )),
        _ => Ok(()),
    };

    let root = locate(CWD, root.as_os_str(), OFlags::DIRECTORY)?;
    let file = follow(&root, path, |directory| require(directory, SEARCH))?;
    // Opening a named pipe would block.
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    require(&file, READ)?;
    File::open(path_of(&file))
}

/// Resolves `path`, and calls `enter` with each directory on the way.
fn follow(root: &File, path: &Path, enter: impl Fn(&File) -> io::Result<()>) -> io::Result<File> {
    let mut remaining = Vec::from_iter(path.iter().rev().map(OsString::from));
    let mut reached: Vec<File> = Vec::new();
    let mut links = 0;

    while let Some(name) = remaining.pop() {
        let directory = reached.last().unwrap_or(root);
        enter(directory)?;
        match name.as_bytes() {
            b"/" => reached.clear(),
            b"." => {}
            b".." => drop(reached.pop()),
            _ => {
                let file = locate(directory, &name, OFlags::NOFOLLOW)?;
                if !file.metadata()?.is_symlink() {
                    reached.push(file);
                    continue;
                }
                links += 1;
                if links > LINKS_MAX {
                    return Err(Errno::LOOP.into());
                }
                let target = rustix::fs::readlinkat(&file, "", Vec::new())?;
                let target = Path::new(OsStr::from_bytes(target.as_bytes()));
                remaining.extend(target.iter().rev().map(OsString::from));
            }
        }
    }
    reached.pop().ok_or_else(|| Errno::ISDIR.into())
}

/// A descriptor that only refers to a file, and needs no permission on it.
fn locate(directory: impl AsFd, name: &OsStr, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::PATH | OFlags::CLOEXEC;
    Ok(rustix::fs::openat(directory, name, flags, Mode::empty())?.into())
}

fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

impl User {
    /// The user's permissions on `file`, as the three bits of a mode. See acl(5).
    fn rights(&self, file: &File) -> io::Result<u32> {
        let metadata = file.metadata()?;
        let [owner, mask, others] = [6, 3, 0].map(|shift| (metadata.mode() >> shift) & 7);
        if metadata.uid() == self.id {
            return Ok(owner);
        }

        let list = access_control_list(file)?;
        let is_own = |it: &&Entry| it.tag == NAMED_USER && it.id == self.id;
        if let Some(entry) = list.iter().find(is_own) {
            return Ok(entry.rights & mask);
        }

        let of_groups = list.iter().filter(|it| match it.tag {
            OWNING_GROUP => self.groups.contains(&metadata.gid()),
            NAMED_GROUP => self.groups.contains(&it.id),
            _ => false,
        });
        let granted = of_groups.map(|it| it.rights & mask).reduce(|a, b| a | b);
        Ok(granted.unwrap_or(others))
    }
}

/// systemd grants a service its credentials with such a list. Without one, only the mode limits the group.
fn access_control_list(file: &File) -> io::Result<Vec<Entry>> {
    let mut bytes = [0; 4_096];
    let size = match rustix::fs::getxattr(path_of(file), "system.posix_acl_access", &mut bytes) {
        Err(Errno::NODATA | Errno::NOTSUP) => {
            return Ok(vec![Entry {
                tag: OWNING_GROUP,
                rights: 7,
                id: 0,
            }]);
        }
        other => other?,
    };

    // The first four bytes are the version of the format.
    let (entries, _) = bytes.get(4..size).unwrap_or_default().as_chunks::<8>();
    let decode = |it: &[u8; 8]| Entry {
        tag: u16::from_le_bytes([it[0], it[1]]),
        rights: it[2].into(),
        id: u32::from_le_bytes([it[4], it[5], it[6], it[7]]),
    };
    Ok(entries.iter().map(decode).collect())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt, symlink};

    use tempfile::TempDir;

    use super::*;

    /// A user who owns none of the files.
    const STRANGER: u32 = 61_234;

    /// A root with the file `/etc/token`.
    fn root(directory_mode: u32, file_mode: u32) -> TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("etc")).unwrap();
        fs::write(root.path().join("etc/token"), "inside").unwrap();
        for (name, mode) in [
            ("", 0o755),
            ("etc", directory_mode),
            ("etc/token", file_mode),
        ] {
            fs::set_permissions(root.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        root
    }

    fn read(root: &TempDir, path: &str, is_in_group: bool) -> Option<String> {
        let group = fs::metadata(root).unwrap().gid();
        let user = User {
            id: STRANGER,
            groups: Vec::from_iter(is_in_group.then_some(group)),
        };
        let file = open(root.path(), Path::new(path), Some(&user));
        file.and_then(io::read_to_string).ok()
    }

    #[test]
    fn the_other_user_needs_access_to_the_file_and_to_each_directory() {
        for (directory, file, is_in_group, is_readable) in [
            (0o755, 0o644, false, true),
            (0o710, 0o640, true, true),
            (0o755, 0o640, false, false),
            (0o755, 0o604, true, false),
            (0o700, 0o644, true, false),
            (0o750, 0o644, false, false),
        ] {
            let found = read(&root(directory, file), "/etc/token", is_in_group);
            assert_eq!(found.is_some(), is_readable, "{directory:o} {file:o}");
        }
    }

    #[test]
    fn links_stay_below_the_root_and_grant_nothing() {
        for (mode, expected) in [(0o755, Some("inside")), (0o700, None)] {
            let root = root(mode, 0o644);
            for (name, target) in [("a", "/etc/token"), ("b", "../../etc"), ("c", "c")] {
                symlink(target, root.path().join(name)).unwrap();
            }
            assert_eq!(read(&root, "/a", false).as_deref(), expected);
            assert_eq!(read(&root, "/b/token", false).as_deref(), expected);
            assert_eq!(read(&root, "/c", false), None);
        }
    }

    #[test]
    fn a_named_pipe_is_refused() {
        let root = root(0o755, 0o644);
        rustix::fs::mkfifoat(CWD, root.path().join("pipe"), Mode::from(0o666)).unwrap();
        let error = open(root.path(), Path::new("/pipe"), None).unwrap_err();
        assert_eq!(error.to_string(), "not a regular file");
    }

    #[test]
    fn an_access_control_list_decides_instead_of_the_bits_of_the_group() {
        for (named, is_in_group) in [(STRANGER, false), (STRANGER + 1, true)] {
            let root = root(0o755, 0o600);
            // The owner and the named user may read, so the mode shows 640.
            let entries = [(1, 6), (NAMED_USER, 4), (OWNING_GROUP, 0), (16, 4), (32, 0)];
            let mut list = vec![2, 0, 0, 0];
            for (tag, rights) in entries {
                list.extend([tag, rights].into_iter().flat_map(u16::to_le_bytes));
                list.extend(named.to_le_bytes());
            }
            let file = root.path().join("etc/token");
            let flags = rustix::fs::XattrFlags::empty();
            if rustix::fs::setxattr(file, "system.posix_acl_access", &list, flags).is_err() {
                return testkit::skip("needs access control lists in the temporary directory");
            }
            let found = read(&root, "/etc/token", is_in_group);
            assert_eq!(found.is_some(), named == STRANGER);
        }
    }
}
