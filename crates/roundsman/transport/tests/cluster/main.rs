//! Transports over loopback sockets, with valid peers and with invalid clients.

mod delivery;
mod fallback;
mod fixtures;
mod floods;
mod logs;
mod relay;
mod replays;
mod rotation;
mod streams;
mod unauthenticated;
