//! The nodes' metrics, in Prometheus' text format.

/// The highest value of a gauge over all labels.
pub(crate) fn gauge(metrics: &str, name: &str) -> Option<f64> {
    let value = |line: &str| {
        let labels = line.strip_prefix(name)?;
        let rest = match labels.strip_prefix('{') {
            Some(labels) => labels.split_once('}')?.1,
            None => labels,
        };
        rest.strip_prefix(' ')?.parse().ok()
    };
    metrics.lines().filter_map(value).reduce(f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gauge_lookup_does_not_match_by_prefix() {
        let text = "# TYPE huntlog_clock_skew_seconds gauge\n\
                    huntlog_clock_skew_seconds -120.5\nhuntlog_clock_skew_seconds_max 3\n\
                    huntlog_sessions{partition=\"0\"} 7\n\
                    huntlog_sessions{partition=\"1\"} 2\n";
        assert_eq!(gauge(text, "huntlog_clock_skew_seconds"), Some(-120.5));
        assert_eq!(gauge(text, "huntlog_sessions"), Some(7.0));
        assert_eq!(gauge(text, "huntlog_clock"), None);
    }
}
