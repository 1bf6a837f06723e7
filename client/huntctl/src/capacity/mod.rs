//! Capacity planning: a linear model of what a hunt's load costs a cluster.
//!
//! A [`HuntLoad`] gives the amounts of work, and a [`Profile`] what each unit of it costs on some
//! hardware. [`Plan`] combines them. Nothing here runs a load; [`crate::bench`] does that.

mod advice;
mod fit;
mod load;
mod load_file;
mod model;
mod profile;
mod room;

pub(crate) use advice::{Plan, TRACK_POOL};
pub(crate) use fit::fit_profile;
pub(crate) use load::{EventKind, Group, HuntLoad};
pub(crate) use model::{Deployment, Limit, Model, Resource, Use};
pub(crate) use profile::{Costs, Profile, Terms};
pub(crate) use profile::{Origin, ProfileRun};
