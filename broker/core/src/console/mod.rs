//! What the console asks beyond `Admin` and `Access`.
//!
//! ```text
//! each broker   tracker.rs  rates, and the course.rs of each lag, of its own segments
//! the one asked census.rs   all brokers' reports beside all names, kept for a moment ─► lists.rs: filtered, sorted, a page
//!               search.rs, preview.rs, letters/: on the segments' owners, as the calls of any client
//! ```

mod actions;
mod census;
mod course;
mod filter;
mod letters;
mod lists;
mod preview;
mod search;
mod tracker;

pub(crate) use self::{
    actions::actions,
    census::Censuses,
    letters::{discard, list as dead_letters, read_producers_here, replay, take_off_here},
    lists::{lag, topics},
    preview::{preview, preview_here},
    search::search,
    tracker::Tracker,
};
