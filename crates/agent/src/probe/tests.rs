//! Promises of probes, held against real servers on loopback.

mod capacity;
mod dns;
mod exec;
mod grpc;
mod http;
mod icmp;
mod keep;
mod old;
mod proxy;
mod reach;
mod secure;
mod servers;
mod silent;
mod starttls;
mod tcp;
mod udp;
mod worker;
