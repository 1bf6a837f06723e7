//! The load file: TOML in which every quantity has its unit.

use std::ops::RangeInclusive;
use std::time::Duration;

use huntlog_client::limits;
use huntlog_util::input::{self, LineColumn};
use huntlog_util::table::{self, Fault, Problem, Table};
use huntlog_util::text::{fitted, is_deceptive};
use huntlog_util::time::parse_duration;
use toml::de::DeValue;

use super::load::{EventKind, Group, HuntLoad, Machine, partitions_max};
use super::model::{NODES_MAX, WORKERS_MAX};
use crate::bench::args::most_in_a_batch;
use crate::failure::Failure;

/// The most kinds of events, and the most groups.
const SECTIONS_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 48;
/// The highest rate of one kind of event, per second.
const RATE_MAX: f64 = 1e9;
/// The longest duration, which is the longest retention that a node takes.
const TIME_MAX: Duration = Duration::from_hours(36_600 * 24);

const RATE: &str = r#"a rate for each player, such as "10/s", "6/min" or "1/10s""#;
const SIZE: &str = r#"a size such as "200 B" or "4 KiB""#;
const SPACE: &str = r#"a size such as "4 GiB" or "100 GB""#;
const SPEED: &str = r#"a speed such as "200 MB/s" or "1 Gbit/s""#;
const TIME: &str = r#"a duration above zero, such as "20ms", "4h" or "30d", and at most 100 years"#;

const BITS: &[(&str, f64)] = &[("Mbit", 125e3), ("Gbit", 125e6)];
/// Case matters, since a `b` can be a bit or a byte.
const SIZES: &[(&str, f64)] = &[
    ("B", 1.0),
    ("kB", 1e3),
    ("KB", 1e3),
    ("MB", 1e6),
    ("GB", 1e9),
    ("TB", 1e12),
    ("KiB", 1_024.0),
    ("MiB", 1_048_576.0),
    ("GiB", 1_073_741_824.0),
    ("TiB", 1_099_511_627_776.0),
];

/// Parses a number above zero that is followed by one of `units`.
fn quantity(text: &str, units: &[(&str, f64)]) -> Option<f64> {
    let end = text.find(|c: char| !c.is_ascii_digit() && !"._".contains(c));
    let (number, unit) = text.split_at(end.unwrap_or(text.len()));
    let unit = String::from_iter(unit.split_whitespace());
    let (_, factor) = units.iter().find(|(name, _)| *name == unit)?;
    let value = number.replace('_', "").parse::<f64>().ok()? * factor;
    (1e-9..1e18).contains(&value).then_some(value)
}

fn size(text: &str) -> Option<f64> {
    quantity(&text.replace("bytes", "B"), SIZES)
}

/// Parses a rate such as `6/min` or `1/10s`, and returns it per second.
fn per_second(text: &str) -> Option<f64> {
    let (count, period) = text.split_once('/')?;
    let is_unit = period.trim().starts_with(char::is_alphabetic);
    let period = time(format!("{}{period}", if is_unit { "1" } else { "" }).trim())?;
    Some(quantity(count, &[("", 1.0)])? / period.as_secs_f64())
}

fn speed(text: &str) -> Option<f64> {
    let text = text.replace("bps", "bit/s");
    let amount = text.strip_suffix("/s")?;
    size(amount).or_else(|| quantity(amount, BITS))
}

fn time(text: &str) -> Option<Duration> {
    parse_duration(text).ok().filter(|it| *it <= TIME_MAX)
}

/// Parses a string or a number. [`describe`] adds the value to the error.
fn scalar<T>(
    value: &DeValue<'_>,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, String> {
    let parsed = match value {
        DeValue::String(text) => parse(text.trim()),
        DeValue::Integer(number) => parse(&number.to_string()),
        DeValue::Float(number) => parse(number.as_str()),
        _ => None,
    };
    parsed.ok_or_else(|| format!("expected {expected}"))
}

fn optional<T>(
    table: &mut Table<'_>,
    key: &'static str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Option<T> {
    table.value(key, |value| scalar(value, expected, parse))
}

/// Returns the default after a fault, so that the table's other keys are still read.
fn required<T: Default>(
    table: &mut Table<'_>,
    key: &'static str,
    expected: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> T {
    if !table.has(key) {
        table.error(key, &format!("missing; expected {expected}"));
    }
    optional(table, key, expected, parse).unwrap_or_default()
}

fn count<T>(table: &mut Table<'_>, key: &'static str, range: RangeInclusive<T>) -> Option<T>
where
    T: std::str::FromStr + PartialOrd + std::fmt::Display,
{
    let expected = format!("a whole number from {} to {}", range.start(), range.end());
    optional(table, key, &expected, |text| {
        let count = text.replace('_', "").parse::<T>().ok();
        count.filter(|count| range.contains(count))
    })
}

fn read_name(table: &mut Table<'_>, is_taken: impl Fn(&str) -> bool) -> String {
    let expected = format!("a name of its own, of 1 to {NAME_CHARS_MAX} visible characters");
    required(table, "name", &expected, |name| {
        let fits = (1..=NAME_CHARS_MAX).contains(&name.chars().count());
        (fits && !name.contains(is_deceptive) && !is_taken(name)).then(|| name.to_owned())
    })
}

fn read_kind(table: &mut Table<'_>, load: &HuntLoad) -> EventKind {
    let name = read_name(table, |name| load.kinds.iter().any(|it| it.name == name));
    let players = f64::from(load.players);
    let rate = |text: &str| Some(per_second(text)? * players).filter(|it| *it <= RATE_MAX);
    let expected = format!("{RATE}, and at most a billion a second in all");
    let average: f64 = required(table, "rate", &expected, rate);
    // The same rate in another unit may be a rounding error lower.
    let peak = |text: &str| rate(text).filter(|peak| *peak >= average * (1.0 - 1e-9));
    let peak = optional(table, "peak", &format!("{RATE}, and at least `rate`"), peak);
    let bytes_max = limits::EVENT_BYTES - 2 * limits::EVENT_OVERHEAD_BYTES;
    let expected = format!("{SIZE}, at most {bytes_max} B");
    let bytes: f64 = required(table, "size", &expected, |text| {
        size(text).filter(|it| *it <= bytes_max as f64)
    });
    #[expect(clippy::cast_possible_truncation, reason = "at most 1 MiB")]
    let bytes = bytes.ceil() as u32;
    let batch_max = most_in_a_batch(bytes).min(4_096);
    EventKind {
        name,
        average,
        peak: peak.unwrap_or(average),
        bytes,
        batch: count(table, "batch", 1..=batch_max).unwrap_or(1),
        subscribers: count(table, "subscribers", 0..=1_000).unwrap_or(0),
    }
}

fn read_group(table: &mut Table<'_>, load: &HuntLoad) -> Group {
    let names = Vec::from_iter(load.kinds.iter().map(|it| it.name.as_str()));
    let expected = format!("a list of some of {names:?}");
    let mut kinds = Vec::from_iter(0..names.len());
    let list = table.value("events", |value| {
        let list = value.as_array().filter(|it| !it.is_empty());
        list.ok_or_else(|| format!("expected {expected}"))
    });
    if let Some(list) = list {
        let position = |name: &str| names.iter().position(|it| *it == name);
        let listed: Vec<usize> = (list.iter())
            .filter_map(|it| table.convert("events", it, scalar(it.get_ref(), &expected, position)))
            .collect();
        kinds.retain(|kind| listed.contains(kind));
    }
    let is_by_hunt = optional(table, "order", r#""hunt" or "player""#, |text| {
        ["hunt", "player"].contains(&text).then_some(text == "hunt")
    });
    Group {
        name: read_name(table, |name| load.groups.iter().any(|it| it.name == name)),
        kinds,
        handler: required(table, "handler", TIME, time),
        concurrency: count(table, "concurrency", 1..=2_048).unwrap_or(64),
        workers: count(table, "workers", 1..=WORKERS_MAX),
        // As for a real group.
        is_by_hunt: is_by_hunt.unwrap_or(true),
    }
}

fn read_machine(table: &mut Table<'_>) -> Machine {
    let cores = |text: &str| quantity(text, &[("", 1.0)]);
    Machine {
        cores: optional(table, "cores", "a number above zero", cores).unwrap_or(2.0),
        memory_bytes: optional(table, "memory", SPACE, size).unwrap_or(4e9),
        disk_bytes: optional(table, "disk", SPACE, size).unwrap_or(100e9),
        disk_bytes_per_second: optional(table, "disk_speed", SPEED, speed),
        network_bytes_per_second: optional(table, "network", SPEED, speed).unwrap_or(125e6),
    }
}

fn read_top(mut top: Table<'_>) -> HuntLoad {
    if !top.has("players") {
        top.error("players", "missing; expected a whole number");
    }
    let players: u32 = count(&mut top, "players", 1..=100_000_000).unwrap_or(1);
    let mut cluster = top.table("cluster");
    let hunts = count(&mut top, "hunts", 1..=players.min(100_000)).unwrap_or(1);
    let mut load = HuntLoad {
        players,
        hunts,
        duration: optional(&mut top, "duration", TIME, time),
        retention: optional(&mut top, "retention", TIME, time),
        p99: optional(&mut top, "p99", TIME, time),
        failures: count(&mut top, "failures", 0..=2).unwrap_or(1),
        machine: read_machine(&mut top.table("machine")),
        nodes: count(&mut cluster, "nodes", 1..=NODES_MAX),
        partitions: count(&mut cluster, "partitions", 1..=partitions_max(hunts)),
        ..HuntLoad::default()
    };
    let expected = |key: &str| format!("expected up to {SECTIONS_MAX} tables [[{key}]]");
    for mut table in top.tables("events", SECTIONS_MAX, &expected("events")) {
        load.kinds.push(read_kind(&mut table, &load));
    }
    if load.kinds.is_empty() {
        top.error(
            "events",
            "missing; expected a table [[events]] for each kind of event",
        );
    }
    for mut table in top.tables("groups", SECTIONS_MAX, &expected("groups")) {
        load.groups.push(read_group(&mut table, &load));
    }
    load
}

fn describe(text: &str, fault: &Fault) -> String {
    let at = LineColumn::of(text, fault.span.start);
    let what = match &fault.problem {
        Problem::Syntax(why) => {
            let line = fitted(text.lines().nth(at.line - 1).unwrap_or_default(), 60);
            let hint = r#"a value with a unit needs quotes, as in size = "200 B""#;
            return format!("{at}: this is not TOML: {why}; {hint}. The line is: {line}");
        }
        Problem::UnknownKey(keys) => format!("unknown key; the keys here are {}", keys.join(", ")),
        Problem::Value(why) => match &text[fault.span.clone()] {
            "" => why.clone(),
            given => format!("{why}, not {}", fitted(given, NAME_CHARS_MAX)),
        },
    };
    let dot = if fault.table.is_empty() { "" } else { "." };
    let key = fitted(&fault.key, NAME_CHARS_MAX);
    format!("line {}: {}{dot}{key}: {what}", at.line, fault.table)
}

fn read_load(text: &str) -> Result<HuntLoad, String> {
    table::parse(text, read_top).map_err(|faults| {
        // A misspelt key is reported as such, and not as a missing one.
        let unknown = (faults.iter()).find(|it| matches!(it.problem, Problem::UnknownKey(_)));
        describe(text, unknown.unwrap_or(&faults[0]))
    })
}

impl HuntLoad {
    /// Parses a load file.
    ///
    /// # Errors
    /// The first fault, with its line, its key, and what is expected there.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, Failure> {
        let text = input::text(bytes).map_err(|error| error.to_string());
        text.and_then(read_load).map_err(Failure::Usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: &str =
        "players = 1_200\n[[events]]\nname = 'a'\nrate = '6/min'\nsize = '1.5 KiB'\n";

    #[test]
    fn units_are_converted_and_rates_cover_all_players() {
        let rest = "peak = '2 / s'\n[[groups]]\nname = 'g'\nevents = ['a', 'a']\nhandler = '1s 500ms'\n\
                    [machine]\ncores = 0.5\nnetwork = '8 Mbit/s'\ndisk_speed = '3MB/s'";
        let text = format!("\u{feff}{LEAST}{rest}").replace('\n', "\r\n");
        let load = HuntLoad::parse(text.as_bytes()).expect("valid");
        let (kind, machine) = (&load.kinds[0], load.machine);
        assert_eq!(
            (kind.average, kind.peak, kind.bytes),
            (120.0, 2_400.0, 1_536)
        );
        assert_eq!(
            (
                &load.groups[0].kinds[..],
                load.groups[0].handler.as_millis()
            ),
            (&[0][..], 1_500)
        );
        assert_eq!(
            (machine.cores, machine.network_bytes_per_second),
            (0.5, 1e6)
        );
        assert_eq!(machine.disk_bytes_per_second, Some(3e6));
    }

    #[test]
    fn usual_spellings_of_units_are_read_and_ambiguous_ones_refused() {
        let rates = [
            "1/10s",
            "6/sec",
            "1800/hour",
            "43200 / day",
            "1/0s",
            "6/",
            "6/10",
        ];
        assert_eq!(
            rates.map(per_second),
            [Some(0.1), Some(6.0), Some(0.5), Some(0.5), None, None, None]
        );
        assert_eq!(["120 bytes", "4 Gb"].map(size), [Some(120.0), None]);
        assert_eq!(["1 Gbps", "1 G/s"].map(speed), [Some(125e6), None]);
    }

    #[test]
    fn a_fault_names_its_line_its_key_and_the_unit() {
        for (rest, fault) in [
            (
                "peak = 10",
                r#"line 6: events.peak: expected a rate for each player, such as "10/s""#,
            ),
            (
                "[cluster]\npartitions = 64",
                "cluster.partitions: expected a whole number from 1 to 63",
            ),
            (
                "[[events]]\nname = 'b'\nrate = '1/s'\nsize = '2MB'",
                r#"such as "200 B" or "4 KiB", at most"#,
            ),
            ("peak = '1/h'", "and at least `rate`, not '1/h'"),
            ("peak = '1,5/s'", "line 6: events.peak: expected a rate"),
            ("peak = 10/s", "line 6, column 8: this is not TOML"),
            (
                "batch = 4000",
                "line 6: events.batch: expected a whole number from 1 to 2621, not 4000",
            ),
            (
                "sise = '1 B'",
                "line 6: events.sise: unknown key; the keys here are name, rate",
            ),
            (
                "[[events]]\nname = 'b'\nrate = '1/s'",
                "line 6: events.size: missing; expected a size",
            ),
            (
                "[[events]]\nname = 'a'\nrate = '1/s'\nsize = '1 B'",
                "line 7: events.name: expected a name of its own",
            ),
            (
                "[[groups]]\nname = 'g'\nhandler = 20",
                r#"line 8: groups.handler: expected a duration above zero, such as "20ms""#,
            ),
            (
                "[[groups]]\nevents = [\n'b']",
                r#"line 8: groups.events: expected a list of some of ["a"], not 'b'"#,
            ),
            (
                "[[groups]]\nname = 'g'\nhandler = '40000d'",
                "at most 100 years, not '40000d'",
            ),
            (
                "[groups]",
                "line 6: groups: expected up to 32 tables [[groups]]",
            ),
            (
                "[machine]\nnetwork = '1 Gb/s'",
                r#"line 7: machine.network: expected a speed such as "200 MB/s""#,
            ),
            (
                "[machine]\ncores = nan",
                "line 7: machine.cores: expected a number above zero, not nan",
            ),
        ] {
            let output = read_load(&format!("{LEAST}{rest}")).expect_err(rest);
            assert!(output.contains(fault), "{output}");
        }
        assert!(
            read_load("")
                .expect_err("empty")
                .starts_with("line 1: players: missing")
        );
    }
}
