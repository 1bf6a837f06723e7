//! `ReadAll` and `SubscribeAll`: the events of all partitions under one cursor.
//!
//! Both open the streams that `Read` and `Subscribe` give, one for each partition that the filter covers.
//! So rights, budgets, relaying and the search for a time are the same. They pass the pages on
//! without decoding them, and add the cursor.
//!
//! For example, a subscriber is at `0:5,1:7`, and partition 1 sends a page with the offsets 7 and 9 and the
//! next offset 12. The subscriber gets that page with the cursor `0:5,1:12`, and with a pattern that makes
//! `0:5,1:8` for the first event. `wire::cursor` has the cursor's text.
//!
//! | module | content |
//! |---|---|
//! | `selection` | the partitions that a request covers, and where it starts |
//! | `outlet` | the pages on their way to the client |
//! | `read`, `last`, `subscribe` | the order in which the partitions are read |

mod last;
mod outlet;
mod read;
mod selection;
mod subscribe;

pub(in crate::api) use read::start_read_all;
pub(in crate::api) use subscribe::start_subscribe_all;
