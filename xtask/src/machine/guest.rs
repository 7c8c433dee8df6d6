//! Builds a minimal Debian with systemd and Docker Engine, and boots it under QEMU without a network.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::dist;
use crate::process::{root, run, run_and_read};

const RELEASE: &str = "trixie";
/// Nothing here may provide what our packages should depend on, such as `procps`.
const PACKAGES: &str = "systemd-sysv,udev,dbus,linux-image-cloud-amd64,docker.io,docker-cli,\
    docker-compose,apparmor,busybox-static,crun,haproxy,python3";
/// The time limit of one boot, which allows for software emulation on a busy machine.
const LIMIT: &str = "60m";
/// The last line of a command that has succeeded. A command that cuts the power prints it itself.
const PASSED: &str = "machine: passed";

/// Runs the kernel parameter `COMMAND`, with its output on the serial port.
const UNIT: &str = r#"[Unit]
After=docker.service

[Service]
Environment=HOME=/root DEBIAN_FRONTEND=noninteractive
ExecStart=sh -c '(eval "$$COMMAND" && echo "$$PASSED") >/dev/ttyS0 2>&1; sync; systemctl poweroff -ff'
"#;

/// The machine's files, before they are put on a disk.
pub(super) struct Guest {
    tree: PathBuf,
}

impl Guest {
    /// Installs Debian under `target/tools` unless it is there, and removes the last run's files.
    pub(super) fn prepare() -> Result<Self> {
        let folder = root().join("target/tools/machine");
        let guest = Self {
            tree: folder.join("root"),
        };

        let stamp = folder.join("installed");
        let contents = format!("{RELEASE} {PACKAGES}");
        if fs::read_to_string(&stamp).ok().as_ref() != Some(&contents) {
            dist::remove(&folder)?;
            fs::create_dir_all(&folder)?;
            guest.bootstrap()?;
            fs::write(stamp, contents)?;
        }

        dist::remove(&guest.tree.join("files"))?;
        fs::create_dir(guest.tree.join("files"))?;
        guest.write("etc/hostname", "machine\n")?;
        guest.write("etc/hosts", "127.0.0.1 localhost machine\n")?;
        guest.write("etc/resolv.conf", "")?;
        guest.write("etc/systemd/system/command.service", UNIT)?;
        // Under emulation, crun starts the monitored containers much faster than the default, runc.
        // A daemon that runs out of time to stop them cannot start them again.
        let settings = r#"{
            "runtimes": { "crun": { "path": "/usr/bin/crun" } },
            "shutdown-timeout": 80
        }"#;
        guest.write("etc/docker/daemon.json", settings)?;
        Ok(guest)
    }

    fn bootstrap(&self) -> Result<()> {
        // With private mounts, an interrupted installation leaves no /proc in the tree.
        let mut debootstrap = Command::new("unshare");
        debootstrap.args(["--mount", "debootstrap", "--variant=minbase"]);
        debootstrap.arg(format!("--include={PACKAGES}"));
        run(debootstrap.arg(RELEASE).arg(&self.tree))
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let file = self.tree.join(file);
        fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Fills apt's cache, so that the machine can install these packages, given by name or file.
    pub(super) fn download(&self, packages: &[impl AsRef<OsStr>]) -> Result<()> {
        self.write(
            "etc/apt/apt.conf.d/minimal",
            "APT::Install-Recommends false;\n",
        )?;
        // The host's apt has the host's network settings.
        let apt = |verb: &str| {
            let tree = self.tree.display();
            let mut apt = Command::new("apt-get");
            apt.args([verb, "-qq", "-o", "APT::Sandbox::User=root"]);
            apt.arg(format!("-oDir={tree}"));
            apt.arg(format!("-oDir::State::status={tree}/var/lib/dpkg/status"));
            apt
        };
        run(&mut apt("clean"))?;
        run(&mut apt("update"))?;
        let mut install = apt("install");
        install.args(["--download-only", "--no-install-recommends"]);
        run(install.args(packages))
    }

    /// Copies a file or folder into `/files`.
    pub(super) fn add(&self, path: &Path) -> Result<()> {
        let files = self.tree.join("files");
        run(Command::new("cp").arg("--archive").arg(path).arg(files))
    }

    /// Copies a file into `/files` under another name.
    pub(super) fn add_as(&self, file: &Path, name: &str) -> Result<()> {
        let copy = self.tree.join("files").join(name);
        fs::copy(file, copy).with_context(|| format!("cannot copy {}", file.display()))?;
        Ok(())
    }

    /// Creates the disk in `target/tmp`, where it stays for inspection.
    pub(super) fn into_disk(self) -> Result<Disk> {
        let folder = root().join("target/tmp/machine");
        dist::remove(&folder)?;
        fs::create_dir_all(&folder)?;
        let image = folder.join("disk.img");
        fs::File::create(&image)?.set_len(6 << 30)?;
        let mut format = Command::new("mkfs.ext4");
        run(format.args(["-q", "-d"]).arg(&self.tree).arg(&image))?;
        Ok(Disk {
            image,
            tree: self.tree,
        })
    }
}

/// A bootable machine, which keeps its changes from one boot to the next.
pub(super) struct Disk {
    image: PathBuf,
    /// Has the kernel.
    tree: PathBuf,
}

impl Disk {
    /// Boots, runs a shell command without double quotes as root, and powers off.
    pub(super) fn boot(&self, command: &str) -> Result<()> {
        // With random addresses, the emulator translates a program again each time it starts.
        let parameters = format!(
            "root=/dev/vda rw console=ttyS0 quiet loglevel=1 panic=-1 mitigations=off norandmaps \
             systemd.show_status=false systemd.mask=serial-getty@ttyS0.service \
             systemd.mask=haproxy.service systemd.wants=command.service \
             systemd.setenv=\"PASSED={PASSED}\" systemd.setenv=\"COMMAND={command}\""
        );

        let mut qemu = Command::new("timeout");
        qemu.args(["--foreground", LIMIT, "qemu-system-x86_64", "-no-reboot"]);
        // Emulation works on every host, including virtual ones, and the scenarios' waits assume its speed.
        qemu.args(["-accel", "tcg"]);
        // Emulated processors wait for each other whenever a busy host preempts one.
        qemu.args(["-m", "3G", "-smp", "1"]);
        qemu.args(["-nic", "none", "-display", "none", "-serial", "stdio"]);
        qemu.arg("-kernel").arg(self.tree.join("vmlinuz"));
        qemu.arg("-initrd").arg(self.tree.join("initrd.img"));
        // A power cut loses the guest's cache. The host's survives, so it need not be flushed.
        let image = self.image.display();
        let drive = format!("file={image},format=raw,if=virtio,cache=unsafe");
        qemu.args(["-drive", &drive, "-append", &parameters]);

        let (has_ended, lines) = run_and_read(qemu.stdin(Stdio::null()))?;
        ensure!(has_ended, "QEMU failed, or was stopped after {LIMIT}");
        ensure!(
            lines.iter().any(|line| line == PASSED),
            "`{}` failed on the virtual machine; its disk is {image}",
            command.trim()
        );
        Ok(())
    }

    /// Copies a folder of the machine into `to`.
    pub(super) fn extract(&self, folder: &str, to: &Path) -> Result<()> {
        let mut debugfs = Command::new("debugfs");
        debugfs.args(["-R", &format!("rdump {folder} .")]);
        run(debugfs.arg(&self.image).current_dir(to))
    }
}
