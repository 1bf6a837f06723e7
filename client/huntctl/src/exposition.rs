//! Fetching and parsing of a node's /metrics, and differences between two scrapes.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use huntlog_client::ByteStream;
use huntlog_proto::resolver;
use huntlog_tls::Connector;
use huntlog_tls::rustls::pki_types::ServerName;
use huntlog_tls::tokio_rustls::TlsConnector;
use hyper::client::conn::http1::handshake;
use hyper::{Request, header};
use hyper_util::rt::TokioIo;

/// The longest wait for a node's answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of an answer, in bytes.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A node's metrics at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exposition {
    /// The sample values, keyed by metric name and label string, such as
    /// `partition="0",peer="2"`.
    values: BTreeMap<(String, String), f64>,
}

impl Exposition {
    /// Parses the Prometheus text format, skipping lines that are not samples.
    pub(crate) fn parse(text: &str) -> Self {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let values = lines.filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let labels = labels.trim_end_matches('}');
            Some(((name.to_owned(), labels.to_owned()), value.parse().ok()?))
        });
        Self {
            values: values.collect(),
        }
    }

    /// Returns (value of `label`, sample value) for each series of a metric. A missing label
    /// gives "".
    pub(crate) fn by_label(&self, name: &str, label: &str) -> Vec<(&str, f64)> {
        let from = self.values.range((name.to_owned(), String::new())..);
        from.take_while(|((found, _), _)| found == name)
            .map(|((_, labels), value)| (label_value(labels, label).unwrap_or_default(), *value))
            .collect()
    }

    /// Returns the value in each partition, of a metric that has no other label.
    pub(crate) fn by_partition(&self, name: &str) -> BTreeMap<u32, f64> {
        let all = self.by_label(name, "partition").into_iter();
        all.filter_map(|(label, value)| Some((label.parse().ok()?, value)))
            .collect()
    }

    pub(crate) fn with_label(&self, label: &str, value: &str) -> Self {
        let all = self.values.iter();
        let chosen = all.filter(|((_, labels), _)| label_value(labels, label) == Some(value));
        Self {
            values: chosen
                .map(|(series, value)| (series.clone(), *value))
                .collect(),
        }
    }

    /// Returns the sum of all series of a metric. The metric is a gauge, a counter, or a
    /// histogram's `_sum` or `_count`.
    pub(crate) fn sum(&self, name: &str) -> Option<f64> {
        let values = self.by_label(name, "").into_iter().map(|(_, value)| value);
        values.reduce(|sum, value| sum + value)
    }

    /// Returns [`Self::sum`], or 0 when there is no series.
    pub(crate) fn value(&self, name: &str) -> f64 {
        self.sum(name).unwrap_or_default()
    }

    pub(crate) fn since(&self, before: &Self) -> Self {
        let mut added = self.clone();
        for (series, value) in &mut added.values {
            *value -= before.values.get(series).unwrap_or(&0.0);
        }
        added
    }

    /// Adds the metrics of another node.
    pub(crate) fn add(&mut self, other: &Self) {
        for (series, value) in &other.values {
            *self.values.entry(series.clone()).or_default() += value;
        }
    }

    pub(crate) fn mean(&self, histogram: &str) -> Option<f64> {
        let count = self.value(&format!("{histogram}_count"));
        (count > 0.0).then(|| self.value(&format!("{histogram}_sum")) / count)
    }

    /// Estimates a histogram's quantile, assuming that observations are spread evenly within
    /// each bucket.
    pub(crate) fn quantile(&self, histogram: &str, quantile: f64) -> Option<f64> {
        // Floats cannot be map keys, so use their bits, which sort the same for positive
        // values.
        let mut buckets = BTreeMap::<u64, f64>::new();
        for (bound, count) in self.by_label(&format!("{histogram}_bucket"), "le") {
            *buckets
                .entry(bound.parse::<f64>().ok()?.to_bits())
                .or_default() += count;
        }
        let total = *buckets.values().next_back()?;
        let wanted = total * quantile;
        let (mut bound_below, mut count_below) = (0.0, 0.0);
        for (bound, count) in &buckets {
            let bound = f64::from_bits(*bound);
            if *count >= wanted && total > 0.0 {
                if bound.is_infinite() {
                    return Some(bound_below);
                }
                let share = (wanted - count_below) / (count - count_below);
                return Some(bound_below + (bound - bound_below) * share);
            }
            (bound_below, count_below) = (bound, *count);
        }
        None
    }
}

/// Finds a label's value. Assumes that values contain no commas or quotes, which holds for a
/// node's metrics.
fn label_value<'a>(labels: &'a str, label: &str) -> Option<&'a str> {
    let mut pairs = labels.split(',');
    pairs.find_map(|pair| {
        pair.strip_prefix(label)?
            .strip_prefix("=\"")?
            .strip_suffix('"')
    })
}

/// A client of admin ports. The default has no credentials, which is enough on loopback.
#[derive(Default)]
pub(crate) struct Scraper {
    tls: Option<TlsConnector>,
    token: Option<String>,
}

impl Scraper {
    /// Creates a client that uses TLS and the token for addresses other than loopback.
    pub(crate) fn new(connector: Option<Connector>, token: Option<String>) -> Self {
        let tls = connector.map(|connector| {
            let mut config = connector.config().clone();
            // The connector asks for HTTP/2, which the admin port does not speak.
            config.alpn_protocols.clear();
            Arc::new(config).into()
        });
        Self { tls, token }
    }

    /// Fetches the metrics of the node whose admin port is at `address`.
    pub(crate) async fn fetch_metrics(&self, address: &str) -> Result<Exposition, String> {
        resolver::refresh(address, resolver::LOOKUP_TIMEOUT).await;
        match tokio::time::timeout(TIMEOUT, self.get(address, "/metrics")).await {
            Ok(Ok((200, text))) => Ok(Exposition::parse(&text)),
            Ok(Ok((status, text))) => Err(format!(
                "{address} responds with HTTP {status}: {:.200}",
                text.trim()
            )),
            Ok(Err(error)) => Err(format!("{address}: {error}")),
            Err(_) => Err(format!("{address} does not respond within 5 s")),
        }
    }

    /// Returns whether the node whose admin port is at `address` reports that it is ready.
    pub(crate) async fn is_ready(&self, address: &str) -> bool {
        let asked = tokio::time::timeout(TIMEOUT, self.get(address, "/readyz")).await;
        matches!(asked, Ok(Ok((200, _))))
    }

    /// Fetches an HTTP status and body.
    async fn get(
        &self,
        address: &str,
        path: &str,
    ) -> Result<(u16, String), Box<dyn Error + Send + Sync>> {
        let stream = resolver::connect(address).await?;
        // A node accepts any IP address as `Host`, but a name only if it is in `admin.hosts`.
        let remote = stream.peer_addr()?;
        let mut request = Request::get(path).header(header::HOST, remote.to_string());
        let stream: Box<dyn ByteStream> = match &self.tls {
            Some(tls) if !remote.ip().is_loopback() => {
                if let Some(token) = &self.token {
                    request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
                }
                let (host, _) = address.rsplit_once(':').unwrap_or_default();
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
                Box::new(tls.connect(name, stream).await?)
            }
            _ => Box::new(stream),
        };
        let (mut connection, transport) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(transport);
        let response = connection
            .send_request(request.body(String::new())?)
            .await?;
        let status = response.status().as_u16();
        let body = Limited::new(response, RESPONSE_BYTES_MAX).collect().await?;
        Ok((status, String::from_utf8(body.to_bytes().into())?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "# TYPE a counter\na_total{partition=\"0\"} 5.0\n# EOF\n";
    const AFTER: &str = "\
a_total{partition=\"0\"} 7.0
a_total{partition=\"1\"} 2.5
h_sum{partition=\"0\"} 1.5
h_count{partition=\"0\"} 10
h_bucket{le=\"0.1\",partition=\"0\"} 5
h_bucket{le=\"0.2\",partition=\"0\"} 9
h_bucket{le=\"+Inf\",partition=\"0\"} 10
";

    #[test]
    fn expositions_sum_over_labels_and_subtract_a_baseline() {
        let added = Exposition::parse(AFTER).since(&Exposition::parse(BEFORE));
        assert_eq!(added.value("a_total"), 4.5);
        assert_eq!(added.value("b"), 0.0);
        let mut both = added.clone();
        both.add(&added);
        assert_eq!(both.value("a_total"), 9.0);
        assert_eq!(both.mean("h"), Some(0.15));
        assert_eq!(both.mean("g"), None);
    }

    #[test]
    fn quantiles_are_interpolated_within_a_bucket() {
        let metrics = Exposition::parse(AFTER);
        let near = |quantile, expected: f64| {
            let actual = metrics.quantile("h", quantile).expect("observations");
            assert!((actual - expected).abs() < 1e-9, "{actual}");
        };
        near(0.25, 0.05);
        near(0.7, 0.15);
        // A quantile in the `+Inf` bucket is reported as the last finite bound.
        near(0.99, 0.2);
        assert_eq!(metrics.since(&metrics).quantile("h", 0.5), None);
        assert_eq!(metrics.quantile("g", 0.5), None);
    }
}
