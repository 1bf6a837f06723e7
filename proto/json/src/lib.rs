//! The text formats of huntlog: events, outcomes, hunts and scoreboards as JSON, and hunt definitions as
//! TOML or JSON. Field names are those of the .proto files.
//!
//! These formats are released, and `tests/golden` pins them. They are not protobuf's canonical
//! JSON: 64-bit integers are numbers, bytes are text or hexadecimal, and durations are like `90m`.
//! Parsing checks the form only; the rules for a valid event or definition are the node's.

#![warn(missing_docs)]

mod batch;
mod definition;
mod error;
mod event;
mod event_reader;
mod field;
mod hunt;
mod moment;
mod names;
mod outcome;
mod payload;
mod scoreboard;
mod shape;
mod source;
mod tree;

pub use batch::parse_batch;
pub use definition::Definition;
pub use error::{FieldError, ParseError};
pub use event::{Event, event_schemas, kind_name};
pub use event_reader::{EventReader, PARSED_BYTES_PER_VALUE_MAX, parse_events};
pub use hunt::{
    further_winners, hunt, hunt_summary, lockouts, player, player_points, player_response,
    player_status, players_response,
};
pub use moment::parse_moment;
pub use names::{
    event_type, hunt_state, parse_effect_type, parse_event_type, reject_reason, short_name,
};
pub use outcome::{committed, effect, event_response, events_response, outcome};
pub use scoreboard::{
    as_of, clue_stats, player_name, points, scoreboard, scoreboard_response, scoreboard_row,
};
pub use source::DefinitionSource;
