//! The macro that declares a set of metrics.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// A gauge of indexes, offsets and sizes.
pub(super) type Level = Gauge<u64, AtomicU64>;
/// A gauge of a quantity that can be negative or fractional.
pub(super) type Real = Gauge<f64, AtomicU64>;

/// Declares a set of metrics: the struct of their handles, and their registration. With `by
/// LABELS`, each metric is a labelled family, and one lookup returns the handles of all metrics
/// for the given label values.
macro_rules! metric_set {
    (
        $(#[$doc:meta])*
        $visible:vis $set:ident {
            $( $field:ident: $metric:ty = $name:literal $(in $unit:expr)?, $help:literal; )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default)]
        $visible struct $set {
            $( #[doc = concat!($help, ".")] $visible $field: $metric, )*
        }

        impl $set {
            fn register(registry: &mut Registry) -> Self {
                let set = Self::default();
                $( register(registry, $name, $help, unit!($($unit)?), set.$field.clone()); )*
                set
            }
        }
    };
    (
        $(#[$doc:meta])*
        $visible:vis $set:ident of $shared:vis $families:ident by $labels:ty {
            $( $field:ident: $metric:ty = $name:literal $(in $unit:expr)?, $help:literal; )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        $visible struct $set {
            $( #[doc = concat!($help, ".")] $visible $field: $metric, )*
        }

        #[derive(Clone, Debug, Default)]
        $shared struct $families {
            $( $field: Family<$labels, $metric>, )*
        }

        impl $families {
            $shared fn register(registry: &mut Registry) -> Self {
                let families = Self::default();
                $( register(registry, $name, $help, unit!($($unit)?), families.$field.clone()); )*
                families
            }

            $shared fn handles(&self, labels: &$labels) -> $set {
                $set { $( $field: self.$field.get_or_create_owned(labels), )* }
            }

            #[allow(dead_code, reason = "most labels stay for ever")]
            $shared fn remove(&self, labels: &$labels) {
                $( self.$field.remove(labels); )*
            }
        }
    };
}

macro_rules! unit {
    () => {
        None
    };
    ($unit:expr) => {
        Some($unit)
    };
}

pub(super) use {metric_set, unit};

pub(super) fn register(
    registry: &mut Registry,
    name: &str,
    help: &str,
    unit: Option<Unit>,
    metric: impl prometheus_client::registry::Metric,
) {
    match unit {
        Some(unit) => registry.register_with_unit(name, help, unit, metric),
        None => registry.register(name, help, metric),
    }
}
