//! The load file: TOML in which every quantity has its unit.

use std::ops::RangeInclusive;
use std::time::Duration;

use huntlog_client::limits;
use huntlog_json::input::{self, LineColumn};
use huntlog_json::text::{fitted, is_deceptive, printable};
use huntlog_json::time::parse_duration;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::load::{EventKind, Group, HuntLoad, Machine};
use super::model::{NODES_MAX, WORKERS_MAX};
use crate::load::bench::args::most_in_a_batch;
use crate::load::error::LoadError;

/// The most kinds of events, and the most groups.
const SECTIONS_MAX: usize = 32;
/// The longest name, in characters.
const NAME_CHARS_MAX: usize = 48;
/// The highest rate of one kind of event, per second.
const RATE_MAX: f64 = 1e9;
/// The longest duration, which is the longest retention that a node takes.
const TIME_MAX: Duration = Duration::from_hours(36_600 * 24);

const RATE: &str = r#"a rate for each player, such as "10/s", "6/min" or "2/h""#;
const SIZE: &str = r#"a size such as "200 B", "4 KiB" or "100 GB""#;
const SPEED: &str = r#"a speed such as "200 MB/s" or "1 Gbit/s""#;
const TIME: &str = r#"a duration above zero, such as "20ms", "4h" or "30d", and at most 100 years"#;

const RATES: &[(&str, f64)] = &[("/s", 1.0), ("/min", 1.0 / 60.0), ("/h", 1.0 / 3_600.0)];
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
    quantity(text, SIZES)
}

fn speed(text: &str) -> Option<f64> {
    let amount = text.strip_suffix("/s")?;
    size(amount).or_else(|| quantity(amount, BITS))
}

fn time(text: &str) -> Option<Duration> {
    parse_duration(text).ok().filter(|it| *it <= TIME_MAX)
}

/// A table whose keys are taken out as they are read, so that the unknown ones remain.
struct Section<'a> {
    text: &'a str,
    /// The path before its keys, such as `events.`.
    path: String,
    /// The offset at which it begins.
    at: usize,
    table: DeTable<'a>,
}

impl<'a> Section<'a> {
    /// Fails unless all keys are among `keys`. A misspelt key is thus reported as such, and not as
    /// a missing one.
    fn allow(&self, keys: &[&str]) -> Result<(), String> {
        let mut given = self.table.keys();
        given
            .find(|key| !keys.contains(&key.get_ref().as_ref()))
            .map_or(Ok(()), |key| {
                let what = format!("unknown key; the keys here are {}", keys.join(", "));
                Err(self.fault(key.span().start, key.get_ref(), &what))
            })
    }

    fn fault(&self, at: usize, key: &str, what: &str) -> String {
        let (line, key) = (
            LineColumn::of(self.text, at).line,
            fitted(key, NAME_CHARS_MAX),
        );
        format!("line {line}: {}{}: {what}", self.path, printable(&key))
    }

    fn unexpected(&self, key: &str, value: &Spanned<DeValue<'_>>, expected: &str) -> String {
        let given = printable(&fitted(&self.text[value.span()], NAME_CHARS_MAX));
        self.fault(
            value.span().start,
            key,
            &format!("expected {expected}, not {given}"),
        )
    }

    fn optional<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let value = self.table.get(key);
        value
            .map(|value| self.parse(key, value, expected, &parse))
            .transpose()
    }

    fn parse<T>(
        &self,
        key: &str,
        value: &Spanned<DeValue<'_>>,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, String> {
        let text = match value.get_ref() {
            DeValue::String(text) => Some(text.trim()),
            DeValue::Integer(_) | DeValue::Float(_) => Some(&self.text[value.span()]),
            _ => None,
        };
        text.and_then(parse)
            .ok_or_else(|| self.unexpected(key, value, expected))
    }

    fn required<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<T, String> {
        self.optional(key, expected, parse)?
            .ok_or_else(|| self.missing(key, expected))
    }

    fn missing(&self, key: &str, expected: &str) -> String {
        self.fault(self.at, key, &format!("missing; expected {expected}"))
    }

    fn count<T>(&self, key: &str, range: RangeInclusive<T>) -> Result<Option<T>, String>
    where
        T: std::str::FromStr + PartialOrd + std::fmt::Display,
    {
        let expected = format!("a whole number from {} to {}", range.start(), range.end());
        self.optional(key, &expected, |text| {
            text.replace('_', "")
                .parse()
                .ok()
                .filter(|count| range.contains(count))
        })
    }

    fn name(&self, taken: &[&str]) -> Result<String, String> {
        let expected = format!("a name of its own, of 1 to {NAME_CHARS_MAX} visible characters");
        self.required("name", &expected, |name| {
            let fits = (1..=NAME_CHARS_MAX).contains(&name.chars().count());
            (fits && !name.contains(is_deceptive) && !taken.contains(&name))
                .then(|| name.to_owned())
        })
    }

    fn below(
        &self,
        key: &str,
        value: &Spanned<DeValue<'a>>,
        keys: &[&str],
        form: &str,
    ) -> Result<Self, String> {
        let table = value.get_ref().as_table();
        let section = Self {
            text: self.text,
            path: format!("{key}."),
            at: value.span().start,
            table: table
                .ok_or_else(|| self.unexpected(key, value, form))?
                .clone(),
        };
        section.allow(keys).map(|()| section)
    }

    /// Returns the table `[key]`; an empty one if it is missing.
    fn table(&self, key: &str, keys: &[&str]) -> Result<Self, String> {
        let empty = Spanned::new(0..0, DeValue::Table(DeTable::new()));
        let value = self.table.get(key).unwrap_or(&empty);
        self.below(key, value, keys, &format!("a table [{key}]"))
    }

    /// Returns the tables `[[key]]`.
    fn tables(&self, key: &str, keys: &[&str]) -> Result<Vec<Self>, String> {
        let form = format!("up to {SECTIONS_MAX} tables [[{key}]]");
        let Some(value) = self.table.get(key) else {
            return Ok(Vec::new());
        };
        let values = value
            .get_ref()
            .as_array()
            .filter(|it| it.len() <= SECTIONS_MAX);
        let values = values.ok_or_else(|| self.unexpected(key, value, &form))?;
        values
            .iter()
            .map(|value| self.below(key, value, keys, &form))
            .collect()
    }
}

fn read_kind(section: &Section<'_>, load: &HuntLoad) -> Result<EventKind, String> {
    let players = f64::from(load.players);
    let rate = |text: &str| Some(quantity(text, RATES)? * players).filter(|it| *it <= RATE_MAX);
    let average = section.required(
        "rate",
        &format!("{RATE}, and at most a billion a second in all"),
        rate,
    )?;
    // The same rate in another unit may be a rounding error lower.
    let peak = |text: &str| rate(text).filter(|peak| *peak >= average * (1.0 - 1e-9));
    let bytes_max = limits::EVENT_BYTES - 2 * limits::EVENT_OVERHEAD_BYTES;
    let bytes = section.required("size", &format!("{SIZE}, at most {bytes_max} B"), |text| {
        size(text).filter(|it| *it <= bytes_max as f64)
    })?;
    #[expect(clippy::cast_possible_truncation, reason = "at most 1 MiB")]
    let bytes = bytes.ceil() as u32;
    let batch_max = most_in_a_batch(bytes).min(4_096);
    Ok(EventKind {
        name: section.name(&Vec::from_iter(
            load.kinds.iter().map(|it| it.name.as_str()),
        ))?,
        average,
        peak: (section.optional("peak", &format!("{RATE}, and at least `rate`"), peak)?)
            .unwrap_or(average),
        bytes,
        batch: section.count("batch", 1..=batch_max)?.unwrap_or(1),
        subscribers: section.count("subscribers", 0..=1_000)?.unwrap_or(0),
    })
}

fn read_group(section: &Section<'_>, load: &HuntLoad) -> Result<Group, String> {
    let names = Vec::from_iter(load.kinds.iter().map(|it| it.name.as_str()));
    let expected = format!("a list of some of {names:?}");
    let mut kinds = Vec::from_iter(0..names.len());
    if let Some(value) = section.table.get("events") {
        let list = value.get_ref().as_array().filter(|it| !it.is_empty());
        let list = list.ok_or_else(|| section.unexpected("events", value, &expected))?;
        let position = |name: &str| names.iter().position(|it| *it == name);
        let listed = list
            .iter()
            .map(|name| section.parse("events", name, &expected, position));
        let listed: Vec<usize> = listed.collect::<Result<_, _>>()?;
        kinds.retain(|kind| listed.contains(kind));
    }
    let is_by_hunt = section.optional("order", r#""hunt" or "player""#, |text| {
        ["hunt", "player"].contains(&text).then_some(text == "hunt")
    })?;
    Ok(Group {
        name: section.name(&Vec::from_iter(
            load.groups.iter().map(|it| it.name.as_str()),
        ))?,
        kinds,
        handler: section.required("handler", TIME, time)?,
        concurrency: section.count("concurrency", 1..=2_048)?.unwrap_or(64),
        workers: section.count("workers", 1..=WORKERS_MAX)?,
        // As for a real group.
        is_by_hunt: is_by_hunt.unwrap_or(true),
    })
}

fn read_machine(section: &Section<'_>) -> Result<Machine, String> {
    let cores = |text: &str| quantity(text, &[("", 1.0)]);
    Ok(Machine {
        cores: section
            .optional("cores", "a number above zero", cores)?
            .unwrap_or(2.0),
        memory_bytes: section.optional("memory", SIZE, size)?.unwrap_or(4e9),
        disk_bytes: section.optional("disk", SIZE, size)?.unwrap_or(100e9),
        disk_bytes_per_second: section.optional("disk_speed", SPEED, speed)?,
        network_bytes_per_second: section.optional("network", SPEED, speed)?.unwrap_or(125e6),
    })
}

fn read_load(text: &str) -> Result<HuntLoad, String> {
    let table = DeTable::parse(text).map_err(|error| {
        let at = LineColumn::of(
            text,
            text.floor_char_boundary(error.span().map_or(0, |it| it.start)),
        );
        let line = printable(&fitted(
            text.lines().nth(at.line - 1).unwrap_or_default(),
            60,
        ));
        let hint = r#"a value with a unit needs quotes, as in size = "200 B""#;
        format!(
            "{at}: this is not TOML: {}; {hint}. The line is: {line}",
            error.message()
        )
    })?;
    let top = Section {
        text,
        path: String::new(),
        at: 0,
        table: table.into_inner(),
    };
    top.allow(&[
        "players",
        "hunts",
        "duration",
        "retention",
        "p99",
        "failures",
        "events",
        "groups",
        "machine",
        "cluster",
    ])?;
    let players = top.count("players", 1..=100_000_000)?;
    let players = players.ok_or_else(|| top.missing("players", "a whole number"))?;
    let failures = top.count("failures", 0..=2)?.unwrap_or(1);
    let cluster = top.table("cluster", &["nodes", "partitions"])?;
    let mut load = HuntLoad {
        players,
        hunts: top.count("hunts", 1..=players.min(100_000))?.unwrap_or(1),
        duration: top.optional("duration", TIME, time)?,
        retention: top.optional("retention", TIME, time)?,
        p99: top.optional("p99", TIME, time)?,
        failures,
        machine: read_machine(&top.table(
            "machine",
            &["cores", "memory", "disk", "disk_speed", "network"],
        )?)?,
        nodes: cluster.count("nodes", 1..=NODES_MAX)?,
        partitions: cluster.count("partitions", 1..=limits::PARTITIONS)?,
        ..HuntLoad::default()
    };
    for section in top.tables(
        "events",
        &["name", "rate", "peak", "size", "batch", "subscribers"],
    )? {
        load.kinds.push(read_kind(&section, &load)?);
    }
    if load.kinds.is_empty() {
        return Err(top.missing("events", "a table [[events]] for each kind of event"));
    }
    for section in top.tables(
        "groups",
        &[
            "name",
            "events",
            "handler",
            "order",
            "concurrency",
            "workers",
        ],
    )? {
        load.groups.push(read_group(&section, &load)?);
    }
    Ok(load)
}

impl HuntLoad {
    /// Parses a load file.
    ///
    /// # Errors
    /// The first fault, with its line, its key, and what is expected there.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, LoadError> {
        let text = input::text(bytes).map_err(|error| error.to_string());
        text.and_then(read_load).map_err(LoadError::Usage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: &str =
        "players = 1_200\n[[events]]\nname = 'a'\nrate = '6/min'\nsize = '1.5 KiB'\n";

    #[test]
    fn quantities_are_converted_and_rates_are_of_all_players() {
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
    fn a_fault_names_its_line_its_key_and_the_unit() {
        for (rest, fault) in [
            (
                "peak = 10",
                r#"line 6: events.peak: expected a rate for each player, such as "10/s""#,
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
            let said = read_load(&format!("{LEAST}{rest}")).expect_err(rest);
            assert!(said.contains(fault), "{said}");
        }
        assert!(
            read_load("")
                .expect_err("empty")
                .starts_with("line 1: players: missing")
        );
    }
}
