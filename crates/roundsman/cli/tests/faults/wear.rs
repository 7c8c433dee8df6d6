//! Counts what idle nodes write to their devices, including the journal of the file system.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use testkit::http::{empty, serve};

use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::key_file;

const WARM_UP: Duration = Duration::from_mins(2);
/// A new history file grows by one page in this time.
const MEASURED: Duration = Duration::from_mins(20);
const BYTES_PER_DAY_MAX: u64 = 20_000_000;

/// An ext4 file system with the default options, on a loop device.
struct Device(PathBuf);

impl Device {
    /// Mounts one as the node's data directory; `None` without the privileges.
    fn under(node: &Node) -> Option<Self> {
        let image = node.path("image");
        File::create(&image).ok()?.set_len(600 << 20).ok()?;
        fs::create_dir(node.data()).ok()?;
        // The kernel would otherwise initialize these tables during the measurement.
        let eager = "lazy_itable_init=0,lazy_journal_init=0";
        let (mut format, mut mount) = (Command::new("mkfs.ext4"), Command::new("mount"));
        format.args(["-q", "-b", "4096", "-E", eager, &image]);
        mount.args(["-o", "loop", &image]).arg(node.data());
        (testkit::succeeds(&mut format) && testkit::succeeds(&mut mount)).then(|| Self(node.data()))
    }

    fn bytes_written(&self) -> u64 {
        let source = testkit::run(Command::new("findmnt").args(["-no", "SOURCE"]).arg(&self.0));
        let path = source.trim().replace("/dev/", "/sys/block/") + "/stat";
        let counters = fs::read_to_string(path).expect("a block device");
        let sectors = counters.split_whitespace().nth(6).expect("a counter");
        sectors.parse::<u64>().expect("a number") * 512
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        testkit::succeeds(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

#[test]
#[ignore = "takes 22 minutes: `cargo xtask campaign`"]
#[expect(clippy::print_stdout, reason = "this is also a benchmark")]
fn an_idle_node_with_fifty_targets_writes_under_20_mb_a_day_alone_and_in_a_cluster() {
    let (server, key) = (serve(Ipv4Addr::LOCALHOST, |_| empty(200)), key_file());
    let targets = (0..50).map(|nth| format!("  - {{ name: t{nth}, http: 'http://{server}/' }}\n"));
    let targets = format!("targets:\n{}", String::from_iter(targets));
    let addresses = [(); 3].map(|()| testkit::free_address());
    let mut nodes = vec![Node::prepare(&[], &[], &targets)];
    for (nth, address) in addresses.iter().enumerate() {
        let (node, seed, key) = (Node::prepare(&[], &[], ""), addresses[0], key.path());
        let config = format!(
            "node: {{ name: n{nth} }}\n\
             cluster: {{ listen: '{address}', join: ['{seed}'], key_file: '{key}' }}\n{targets}"
        );
        node.write_api_config(&format!("token: {TOKEN}"), &config);
        nodes.push(node);
    }
    let Some(devices) = nodes.iter().map(Device::under).collect::<Option<Vec<_>>>() else {
        return testkit::skip("needs root, mkfs.ext4 and loop devices");
    };
    Node::boot_all(&mut nodes);
    std::thread::sleep(WARM_UP);
    let before = Vec::from_iter(devices.iter().map(Device::bytes_written));
    std::thread::sleep(MEASURED);
    let per_day = |(device, before): (&Device, u64)| {
        (device.bytes_written() - before) * 86_400 / MEASURED.as_secs()
    };
    let written = Vec::from_iter(devices.iter().zip(before).map(per_day));
    println!(
        "bytes per day: {} alone, {:?} in a cluster",
        written[0],
        &written[1..]
    );
    assert!(nodes.iter().all(|node| node.count("up") == 50));
    nodes.iter_mut().for_each(Node::stop);
    assert!(written.iter().all(|it| *it < BYTES_PER_DAY_MAX));
}
