//! Measures the store's memory, traffic and CPU time with a million keys.
//!
//! Keys have eight bytes and values three, like a target's status. For comparison, the `crdts`
//! crate merges writes of the same size.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::collections::VecDeque;

use anyhow::{Context, Result, bail, ensure};
use base::{NodeId, Origin, Time, Way};
use clap::Parser;
use crdts::{CmRDT, MVReg, Map};
use rustix::time::{ClockId, clock_gettime};
use store::{Config, Input, Message, Output, Store};
use testkit::account::rss_kib;

/// Measures the memory, traffic and CPU time of the replicated store.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of keys
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
}

const KEY: usize = 8;
const VALUE: usize = 3;
/// The number of writes that the `crdts` crate merges.
const CRDTS_KEYS: u64 = 100_000;

/// The messages that a store has sent.
type Queue = VecDeque<(Way, Vec<u8>)>;

fn main() -> Result<()> {
    let keys = Arguments::parse().keys;
    let before_kib = rss_kib(std::process::id());
    let mut writer = new(1)?;
    for n in 0..keys {
        let put = Input::Put(key(n), vec![1, 2, 3]);
        handle(&mut writer, put, &mut Queue::new());
    }
    let memory = (rss_kib(std::process::id()) - before_kib) as f64 * 1_024.0;

    let mut reader = new(2)?;
    let (bytes, cpu_s) = transfer(&mut writer, &mut reader)?;
    let arrived = reader.len() as u64;
    ensure!(arrived == keys, "{arrived} of {keys} keys arrived");
    let digest = equal_digest(&mut writer, &mut reader)?;

    let overhead = memory / keys as f64 - (KEY + VALUE) as f64;
    let traffic = bytes as f64 / keys as f64;
    let receive_us = cpu_s * 1e6 / keys as f64;
    let crdts_us = crdts_merge_s() * 1e6 / CRDTS_KEYS as f64;
    println!("| Measurement | Result |\n|---|---|");
    println!("| Memory per entry, in addition to its key and value | {overhead:.1} bytes |");
    println!("| Traffic per update in a bulk transfer | {traffic:.1} bytes |");
    println!("| Digest exchanged by nodes that are in sync | {digest} bytes |");
    println!("| CPU time to receive an entry in a bulk transfer | {receive_us:.2} µs |");
    println!("| For comparison: merging an entry with the `crdts` crate | {crdts_us:.2} µs |");
    Ok(())
}

fn new(id: u64) -> Result<Store> {
    Ok(Store::new(
        Config::lan(NodeId(id), Origin(id), id),
        Vec::new(),
    )?)
}

fn key(n: u64) -> Vec<u8> {
    // Real keys are hashes of names, so they are unordered.
    base::hash64(&n.to_le_bytes()).to_le_bytes().to_vec()
}

/// Handles an input with a disk that completes at once, and adds the messages to `out`.
fn handle(store: &mut Store, input: Input, out: &mut Queue) {
    store.handle(Time(1), input);
    let mut last = None;
    while let Some(output) = store.poll() {
        match output {
            Output::Persist(mark, _) => last = Some(mark),
            Output::Send(_, way, bytes) => out.push_back((way, bytes)),
            _ => {}
        }
    }
    if let Some(mark) = last {
        handle(store, Input::Persisted(mark), out);
    }
}

/// Delivers messages until the reader has pulled everything. Returns the bytes that it received,
/// and its CPU seconds.
fn transfer(writer: &mut Store, reader: &mut Store) -> Result<(usize, f64)> {
    let (mut to_writer, mut to_reader) = (Queue::new(), Queue::new());
    let (mut received, mut cpu_s) = (0, 0.0);
    handle(reader, peers(1), &mut to_writer);
    // Both stores must know each other. The writer's own pull is dropped.
    handle(writer, peers(2), &mut Queue::new());
    for _ in 0..1_000_000 {
        if let Some((way, bytes)) = to_reader.pop_front() {
            received += bytes.len();
            let input = Input::Received(NodeId(1), way, bytes);
            let begin = cpu();
            handle(reader, input, &mut to_writer);
            cpu_s += cpu() - begin;
        } else if let Some((way, bytes)) = to_writer.pop_front() {
            let input = Input::Received(NodeId(2), way, bytes);
            handle(writer, input, &mut to_reader);
        } else {
            return Ok((received, cpu_s));
        }
    }
    bail!("the transfer did not end")
}

fn peers(other: u64) -> Input {
    Input::Peers {
        live: vec![NodeId(other)],
        frontier: vec![NodeId(other)],
    }
}

/// The size of the larger of a pull and its response, between stores that are in sync.
fn equal_digest(writer: &mut Store, reader: &mut Store) -> Result<usize> {
    let mut out = VecDeque::new();
    reader.handle(Time(5_000_000), Input::Tick);
    while let Some(output) = reader.poll() {
        if let Output::Send(_, way, bytes) = output {
            out.push_back((way, bytes));
        }
    }
    let (way, bytes) = out.pop_front().context("a tick sent no pull")?;
    ensure!(
        matches!(Message::decode(&bytes)?, Message::Pull(_)),
        "not a pull"
    );
    let mut responses = VecDeque::new();
    let len = bytes.len();
    handle(
        writer,
        Input::Received(NodeId(2), way, bytes),
        &mut responses,
    );
    let (_, response) = responses.pop_front().context("no response")?;
    ensure!(
        matches!(Message::decode(&response)?, Message::Same(_)),
        "the stores differ"
    );
    Ok(len.max(response.len()))
}

/// The CPU seconds that the `crdts` crate takes to merge [`CRDTS_KEYS`] writes.
fn crdts_merge_s() -> f64 {
    let mut writer: Map<Vec<u8>, MVReg<[u8; VALUE], u64>, u64> = Map::new();
    let mut operations = Vec::new();
    for n in 0..CRDTS_KEYS {
        let context = writer.read_ctx().derive_add_ctx(1);
        let operation = writer.update(key(n), context, |register, context| {
            register.write([1, 2, 3], context)
        });
        writer.apply(operation.clone());
        operations.push(operation);
    }
    let mut reader: Map<Vec<u8>, MVReg<[u8; VALUE], u64>, u64> = Map::new();
    let begin = cpu();
    for operation in operations {
        reader.apply(operation);
    }
    cpu() - begin
}

/// The CPU seconds of this process so far.
fn cpu() -> f64 {
    let now = clock_gettime(ClockId::ProcessCPUTime);
    now.tv_sec as f64 + now.tv_nsec as f64 / 1e9
}
