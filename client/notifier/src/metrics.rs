//! The metrics, with their names and help.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry};

type Labels = Vec<(&'static str, String)>;
type Histograms = Family<Labels, Histogram, fn() -> Histogram>;

pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<Labels, Counter>,
    parked: Family<Labels, Counter>,
    request_seconds: Histograms,
    delivery_age_seconds: Histograms,
    pub detached: Family<Labels, Gauge>,
    pub circuit_open: Family<Labels, Gauge>,
    pub paused: Family<Labels, Gauge>,
    pub scoreboards_stale: Gauge,
    pub browsers: ConnectionMetrics,
    pub reload_failed: Gauge,
    pub log_lines_dropped: Counter,
}

/// The series of one endpoint. They continue across reloads.
pub(crate) struct EndpointMetrics {
    pub delivered: Counter,
    pub failed: Counter,
    pub parked: Counter,
    pub request_seconds: Histogram,
    pub delivery_age_seconds: Histogram,
}

#[derive(Clone, Default)]
pub(crate) struct ConnectionMetrics {
    pub open: Gauge,
    pub refused: Counter,
    pub dropped: Counter,
}

pub(crate) fn endpoint_label(name: &str) -> Labels {
    vec![("endpoint", name.to_owned())]
}

impl Metrics {
    #[rustfmt::skip]
    pub(crate) fn new() -> Self {
        fn add<M: Metric + Clone + Default>(registry: &mut Registry, name: &str, help: &str) -> M {
            let metric = M::default();
            registry.register(name, help, metric.clone());
            metric
        }
        fn add_histograms(registry: &mut Registry, name: &str, help: &str) -> Histograms {
            let family = Histograms::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 4.0, 11)));
            registry.register(name, help, family.clone());
            family
        }
        let mut registry = Registry::with_prefix("huntlog_notifier");
        let it = &mut registry;
        Self {
            requests: add(it, "requests", "Attempts to deliver an event, by result"),
            parked: add(it, "parked", "Events that this instance has parked"),
            request_seconds: add_histograms(it, "request_seconds", "Duration of an attempt"),
            delivery_age_seconds: add_histograms(it, "delivery_age_seconds", "Time from an event's commit to its delivery"),
            detached: add(it, "detached", "1 while the worker cannot attach to its group"),
            circuit_open: add(it, "circuit_open", "1 while the circuit breaker is open"),
            paused: add(it, "paused", "1 from a permanent error until a reload"),
            scoreboards_stale: add(it, "scoreboards_stale", "Scoreboards that cannot be read from the cluster"),
            browsers: ConnectionMetrics {
                open: add(it, "browsers", "Open connections to the scoreboard's port"),
                refused: add(it, "browsers_refused", "Connections closed because of the limit"),
                dropped: add(it, "browsers_dropped", "Connections closed because they accepted no data"),
            },
            reload_failed: add(it, "reload_failed", "1 if the last reload was refused"),
            log_lines_dropped: add(it, "log_lines_dropped", "Lines dropped because standard error was not read"),
            registry,
        }
    }

    pub(crate) fn of_endpoint(&self, name: &str) -> EndpointMetrics {
        let label = endpoint_label(name);
        let requests = |result: &str| {
            let labels = [label.clone(), vec![("result", result.to_owned())]].concat();
            self.requests.get_or_create_owned(&labels)
        };
        EndpointMetrics {
            delivered: requests("delivered"),
            failed: requests("failed"),
            parked: self.parked.get_or_create_owned(&label),
            request_seconds: self.request_seconds.get_or_create_owned(&label),
            delivery_age_seconds: self.delivery_age_seconds.get_or_create_owned(&label),
        }
    }

    pub(crate) fn encode(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry)
            .expect("a string grows as needed");
        text
    }
}
