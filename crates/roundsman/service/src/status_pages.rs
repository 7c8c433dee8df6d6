//! What a status page shows, and the messages that it sends to its subscribers.

pub mod calendar;
pub mod dates;
pub mod maintenance;
pub mod markdown;
pub mod month;
pub mod news;
pub mod notice;
pub mod period;
pub mod roster;
pub mod services;
pub mod subscribers;
pub mod topic;
pub mod words;
