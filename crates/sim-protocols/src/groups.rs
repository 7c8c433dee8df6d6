//! Members of rebalanser's groups on a registry of several servers, in the simulated [`world`].
//!
//! The members are the very cores that the library drives. The registry is [`registry::State`] behind servers that are cut
//! off, stand still or lose their leader, so that writes come late, twice given up and applied all the same. Work on a
//! resource counts from the start call to the *end* of the stop. Start reading at [`run`].

mod course;
mod judge;
mod member;
mod post;
mod run;
mod server;

pub use course::{Course, Deed, Kind};
pub use judge::{Broken, Promise};
pub use run::{Report, least, run};
