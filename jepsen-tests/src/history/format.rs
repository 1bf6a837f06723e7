//! The file format: one JSON object a line, read strictly.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::io::{self, BufRead, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::op::{Append, Fault, Op, Who};
use super::{Event, History, Kind, Process};

/// The reason why a file is not a valid history.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    #[error("line {line} is no event of a history: {fault}")]
    Line {
        /// The line's number, from 1.
        line: u64,
        fault: LineError,
    },
    #[error("it is empty; a history has one JSON object a line")]
    Empty,
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The JSON does not follow the format.
    #[error("{0}")]
    Json(String),
    #[error("unknown f {0:?}; known are append, resend, read, stale, poll, open, claim and who")]
    UnknownOperation(String),
    #[error("an ok of {f} needs {field:?} in its value")]
    MissingAnswer { f: String, field: &'static str },
    #[error("index {found} where {expected} is next")]
    Index { expected: u64, found: u64 },
    #[error("time {found} is before the last line's {last}")]
    Time { last: u64, found: u64 },
    #[error("process {0} invokes while an operation of it is open")]
    StillOpen(u64),
    #[error("process {0} has no operation open that could end")]
    NotOpen(u64),
    #[error("process {0} ends another operation than it began")]
    OtherOperation(u64),
    #[error("process {0} goes on after an info; a client goes on under a new number")]
    Retired(u64),
    #[error(
        "value {v} is appended to {key} twice; values are unique, and one operation covers all retries"
    )]
    ValueTwice { key: String, v: u64 },
    /// The nemesis does a client's operation, or a client injects a fault.
    #[error("only the nemesis has faults, and its events are of type info")]
    NotOfNemesis,
}

impl LineError {
    pub(super) fn at(self, line: u64) -> HistoryError {
        HistoryError::Line { line, fault: self }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    index: u64,
    time: u64,
    process: Value,
    r#type: Type,
    f: String,
    value: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The writer's assurance that a `fail` holds for every request with this value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    r#final: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Type {
    Invoke,
    Ok,
    Fail,
    Info,
}

/// The file format of [`Who`]. Every answer has `winner`, which is null when nobody has
/// won. It has `winners` too when more than one player has won.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WhoValue {
    key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    winner: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    winners: Option<Vec<String>>,
}

impl History {
    /// Reads a history.
    ///
    /// # Errors
    /// When the input is unreadable, empty or invalid. For invalid input, the error gives the
    /// number of the first bad line.
    pub fn read(from: impl BufRead) -> Result<Self, HistoryError> {
        let mut order = Order::default();
        let mut history = Self::default();
        for (number, line) in (1..).zip(from.lines()) {
            let line = line?;
            let text = line.trim_start_matches('\u{feff}').trim();
            if text.is_empty() {
                continue;
            }
            let (event, is_final) = parse(text).map_err(|fault| fault.at(number))?;
            order.admit(&event).map_err(|fault| fault.at(number))?;
            if event.kind == Kind::Fail && !is_final {
                history.unmarked_fails.insert(event.index);
            }
            history.events.push(event);
        }
        if history.events.is_empty() {
            return Err(HistoryError::Empty);
        }
        Ok(history)
    }

    /// Writes the history in the format that [`Self::read`] takes.
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        for event in &self.events {
            let is_final = event.kind == Kind::Fail && !self.unmarked_fails.contains(&event.index);
            serde_json::to_writer(&mut to, &line_of(event, is_final))?;
            to.write_all(b"\n")?;
        }
        to.flush()
    }
}

/// Returns the event of a line, and whether it is marked as final.
fn parse(text: &str) -> Result<(Event, bool), LineError> {
    let line: Line = from_json(serde_json::from_str(text))?;
    let process = match &line.process {
        Value::String(name) if name == "nemesis" => Process::Nemesis,
        number => Process::Client(number.as_u64().ok_or_else(|| {
            LineError::Json(format!(
                "process {number} is neither a number nor \"nemesis\""
            ))
        })?),
    };
    let kind = match line.r#type {
        Type::Invoke => Kind::Invoke,
        Type::Ok => Kind::Ok,
        Type::Fail => Kind::Fail,
        Type::Info => Kind::Info,
    };
    let op = match process {
        Process::Nemesis => Op::Fault(Fault {
            name: line.f,
            ..value(line.value)?
        }),
        Process::Client(_) => client_op(&line.f, line.value)?,
    };
    let event = Event {
        index: line.index,
        time_ns: line.time,
        process,
        kind,
        op,
        error: line.error,
    };
    Ok((event, line.r#final))
}

fn client_op(f: &str, json: Value) -> Result<Op, LineError> {
    Ok(match f {
        "append" => Op::Append(value(json)?),
        "resend" => Op::Resend(value(json)?),
        "read" => Op::Read(value(json)?),
        "stale" => Op::StaleRead(value(json)?),
        "poll" => Op::Poll(value(json)?),
        "open" => Op::Open(value(json)?),
        "claim" => Op::Claim(value(json)?),
        "change" => Op::Change(value(json)?),
        "saw" => Op::Saw(value(json)?),
        "who" => {
            // serde does not distinguish a null from a missing field, but here they differ.
            // If the field is null, nobody has won. If it is missing, there is no answer.
            let answered = json.get("winner").is_some();
            let who: WhoValue = value(json)?;
            let winner = match who.winner {
                None | Some(Value::Null) => None,
                Some(Value::String(winner)) => Some(winner),
                Some(other) => {
                    return Err(LineError::Json(format!("winner {other} is no player")));
                }
            };
            let winners = who
                .winners
                .unwrap_or_else(|| winner.clone().into_iter().collect());
            if winners.first() != winner.as_ref() {
                return Err(LineError::Json(
                    "winner is not the first of winners".to_owned(),
                ));
            }
            Op::Who(Who {
                key: who.key,
                winners: answered.then_some(winners),
            })
        }
        other => return Err(LineError::UnknownOperation(other.to_owned())),
    })
}

fn value<T: DeserializeOwned>(json: Value) -> Result<T, LineError> {
    from_json(serde_json::from_value(json))
}

fn from_json<T>(parsed: serde_json::Result<T>) -> Result<T, LineError> {
    // Strip the position from the message. Each line is parsed separately, so serde_json always
    // reports line 1.
    parsed.map_err(|error| {
        let text = error.to_string();
        let words = text.split(" at line ").next().unwrap_or(&text);
        LineError::Json(match error.is_data() {
            true => words.to_owned(),
            false => format!("{words}; each line must be one JSON object"),
        })
    })
}

/// Formats an event for people: the process, the kind, the operation, and the value as
/// JSON.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.process {
            Process::Client(number) => write!(f, "process {number} ")?,
            Process::Nemesis => write!(f, "nemesis ")?,
        }
        let kind = match self.kind {
            Kind::Invoke => "invoke",
            Kind::Ok => "ok",
            Kind::Fail => "fail",
            Kind::Info => "info",
        };
        write!(f, "{kind} {} {}", self.op.f(), value_of(&self.op))?;
        match &self.error {
            Some(error) => write!(f, " ({error})"),
            None => Ok(()),
        }
    }
}

fn line_of(event: &Event, is_final: bool) -> Line {
    Line {
        index: event.index,
        time: event.time_ns,
        process: match event.process {
            Process::Client(number) => number.into(),
            Process::Nemesis => "nemesis".into(),
        },
        r#type: match event.kind {
            Kind::Invoke => Type::Invoke,
            Kind::Ok => Type::Ok,
            Kind::Fail => Type::Fail,
            Kind::Info => Type::Info,
        },
        f: event.op.f().to_owned(),
        value: value_of(&event.op),
        error: event.error.clone(),
        r#final: is_final,
    }
}

fn value_of(op: &Op) -> Value {
    let json = match op {
        Op::Append(op) | Op::Resend(op) => serde_json::to_value(op),
        Op::Read(op) => serde_json::to_value(op),
        Op::StaleRead(op) => serde_json::to_value(op),
        Op::Poll(op) => serde_json::to_value(op),
        Op::Open(op) => serde_json::to_value(op),
        Op::Claim(op) => serde_json::to_value(op),
        Op::Change(op) | Op::Saw(op) => serde_json::to_value(op),
        Op::Who(op) => Ok(who_value(op)),
        Op::Fault(op) => serde_json::to_value(op),
    };
    json.expect("plain structures with text keys are JSON")
}

fn who_value(who: &Who) -> Value {
    let mut map = Map::new();
    map.insert("key".to_owned(), who.key.clone().into());
    if let Some(winners) = &who.winners {
        let first = winners.first().cloned();
        map.insert("winner".to_owned(), first.map_or(Value::Null, Value::from));
        if winners.len() > 1 {
            map.insert("winners".to_owned(), winners.clone().into());
        }
    }
    map.into()
}

/// The state that decides whether the next event is valid.
#[derive(Debug, Default)]
pub(super) struct Order {
    next_index: u64,
    last_time_ns: u64,
    processes: HashMap<u64, State>,
    /// The appended values, by key.
    appended: HashMap<String, HashSet<u64>>,
}

#[derive(Debug)]
enum State {
    Idle,
    Open(Op),
    Retired,
}

impl Order {
    pub(super) fn admit(&mut self, event: &Event) -> Result<(), LineError> {
        if event.index != self.next_index {
            return Err(LineError::Index {
                expected: self.next_index,
                found: event.index,
            });
        }
        if event.time_ns < self.last_time_ns {
            return Err(LineError::Time {
                last: self.last_time_ns,
                found: event.time_ns,
            });
        }
        self.next_index += 1;
        self.last_time_ns = event.time_ns;
        let is_fault = matches!(event.op, Op::Fault(_));
        match event.process {
            Process::Nemesis if is_fault && event.kind == Kind::Info => Ok(()),
            Process::Client(number) if !is_fault => self.step(number, event),
            _ => Err(LineError::NotOfNemesis),
        }
    }

    fn step(&mut self, number: u64, event: &Event) -> Result<(), LineError> {
        let state = self.processes.entry(number).or_insert(State::Idle);
        match (&*state, event.kind) {
            (State::Retired, _) => return Err(LineError::Retired(number)),
            (State::Open(_), Kind::Invoke) => return Err(LineError::StillOpen(number)),
            (State::Idle, Kind::Invoke) => {
                *state = State::Open(event.op.clone());
                return self.appended_once(&event.op);
            }
            (State::Idle, _) => return Err(LineError::NotOpen(number)),
            (State::Open(op), _) if event.op.invocation() != *op => {
                return Err(LineError::OtherOperation(number));
            }
            (State::Open(_), Kind::Ok) => {
                if let Some(field) = event.op.missing_answer() {
                    let f = event.op.f().to_owned();
                    return Err(LineError::MissingAnswer { f, field });
                }
            }
            (State::Open(_), _) => {}
        }
        *state = match event.kind {
            Kind::Info => State::Retired,
            _ => State::Idle,
        };
        Ok(())
    }

    fn appended_once(&mut self, op: &Op) -> Result<(), LineError> {
        let Op::Append(Append { key, v, .. }) = op else {
            return Ok(());
        };
        let values = self.appended.entry(key.clone()).or_default();
        if values.insert(*v) {
            return Ok(());
        }
        let key = key.clone();
        Err(LineError::ValueTwice { key, v: *v })
    }
}
