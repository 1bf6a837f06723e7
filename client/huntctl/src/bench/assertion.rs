//! Conditions on figures, such as `p99<50ms,rate>100000`.

use super::figures::{Figures, Kind, Unit};

type Comparison = fn(f64, f64) -> bool;

/// The comparison operators. Longer ones come first, so that `<=` is not parsed as `<` followed
/// by `=`.
const SIGNS: [(&str, Comparison); 5] = [
    ("<=", |a, b| a <= b),
    (">=", |a, b| a >= b),
    ("<", |a, b| a < b),
    (">", |a, b| a > b),
    ("=", |a, b| a == b),
];

/// A condition on a figure.
#[derive(Debug)]
pub(super) struct Assertion {
    words: String,
    kind: &'static Kind,
    holds: Comparison,
    value: f64,
}

impl Assertion {
    /// Describes the condition if it does not hold.
    pub(super) fn violation(&self, figures: &Figures) -> Option<String> {
        let (words, kind) = (&self.words, self.kind);
        match figures.get(kind.name) {
            None => Some(format!("{words}: it was not measured")),
            Some(actual) if (self.holds)(*actual, self.value) => None,
            Some(actual) => Some(format!("{words}: it is {}", kind.unit.show(*actual))),
        }
    }
}

/// Parses conditions, separated by commas, on figures of these kinds.
pub(super) fn parse_assertions(
    text: &str,
    kinds: &[&'static Kind],
) -> Result<Vec<Assertion>, String> {
    let parsed = text.split(',').map(|words| parse_one(words.trim(), kinds));
    parsed.collect()
}

fn parse_one(words: &str, kinds: &[&'static Kind]) -> Result<Assertion, String> {
    let split = words.find(['<', '>', '=']).and_then(|at| {
        let (name, rest) = words.split_at(at);
        let sign = SIGNS.into_iter().find(|(sign, _)| rest.starts_with(sign))?;
        Some((name.trim(), sign.1, rest[sign.0.len()..].trim()))
    });
    let Some((name, holds, value)) = split.filter(|(name, _, _)| !name.is_empty()) else {
        return Err(format!(
            "'{words}' is not a condition; write NAME<VALUE, or with <=, >, >=, =, such as p99<50ms"
        ));
    };
    let Some(&kind) = kinds.iter().find(|kind| kind.name == name) else {
        let known = Vec::from_iter(kinds.iter().map(|kind| kind.name)).join(", ");
        return Err(format!(
            "this benchmark has no figure '{name}'; it has {known}"
        ));
    };
    let (expected, units) = units(kind.unit);
    let value = parse_value(value, units)
        .ok_or_else(|| format!("'{value}' is not a value of {name}; give {expected}"))?;
    Ok(Assertion {
        words: words.to_owned(),
        kind,
        holds,
        value,
    })
}

/// Returns how values of this unit are written, and the factor of each suffix.
fn units(unit: Unit) -> (&'static str, &'static [(&'static str, f64)]) {
    match unit {
        Unit::Millis => (
            "a time with its unit: us, ms or s",
            &[("us", 1e-3), ("ms", 1.0), ("s", 1e3)],
        ),
        Unit::Seconds => ("seconds, such as 6s", &[("s", 1.0), ("", 1.0)]),
        Unit::Bytes => (
            "bytes, or with kB, MB or GB",
            &[("kB", 1e3), ("MB", 1e6), ("GB", 1e9), ("", 1.0)],
        ),
        Unit::PerSecond | Unit::Count => ("a number", &[("", 1.0)]),
    }
}

fn parse_value(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let end = text
        .find(|c: char| !(c.is_ascii_digit() || c == '.'))
        .unwrap_or(text.len());
    let (number, ending) = text.split_at(end);
    let (_, worth) = units.iter().find(|(name, _)| *name == ending.trim())?;
    Some(number.parse::<f64>().ok()? * worth)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::figures::{APPENDS, NODES};

    fn kinds() -> Vec<&'static Kind> {
        APPENDS.iter().chain(NODES).collect()
    }

    fn violated(text: &str) -> Vec<String> {
        let figures = Figures::from([
            ("rate", 120_000.0),
            ("p99", 49.5),
            ("p99.9", 80.0),
            ("memory", 2e8),
            ("cpu", 6.0),
            ("errors", 0.0),
        ]);
        let assertions = parse_assertions(text, &kinds()).expect(text);
        assertions
            .iter()
            .filter_map(|it| it.violation(&figures))
            .collect()
    }

    #[test]
    fn satisfied_assertions_report_nothing() {
        for text in [
            "p99<50ms",
            "p99 < 0.05s, rate >= 120000",
            "p99<49501us",
            "p99.9<=80ms,memory<300MB",
            "cpu<=6,cpu<=6s,errors=0",
        ] {
            assert_eq!(violated(text), Vec::<String>::new(), "{text}");
        }
    }

    #[test]
    fn a_violated_assertion_is_reported_with_the_measured_value() {
        assert_eq!(violated("p99<49ms"), ["p99<49ms: it is 49.5 ms"]);
        assert_eq!(
            violated("rate>120000,errors=0,memory<=100MB"),
            [
                "rate>120000: it is 120000 /s",
                "memory<=100MB: it is 200.0 MB"
            ]
        );
        assert_eq!(violated("p50<1s"), ["p50<1s: it was not measured"]);
    }

    #[test]
    fn a_malformed_assertion_is_rejected_with_the_reason() {
        let error = |text| parse_assertions(text, &kinds()).expect_err(text);
        for text in ["", "p99", "<5ms", "p99<5ms,", "p99~5ms"] {
            assert!(error(text).contains("is not a condition"), "{text}");
        }
        assert!(error("p98<5ms").contains("no figure 'p98'; it has rate, mean, p50"));
        for text in ["p99<50", "p99<fast", "p99<", "p99=<5ms", "p99<5kB"] {
            assert!(error(text).contains("us, ms or s"), "{text}");
        }
        assert!(error("rate>1.2.3").contains("give a number"));
        assert!(error("rate>100k").contains("give a number"));
    }
}
