//! Transports over real sockets on loopback: what peers say to each other, and what outsiders try.

mod floods;
mod logs;
mod relay;
mod replays;
mod rotation;
mod stage;
mod streams;
mod talk;
mod unauthenticated;
