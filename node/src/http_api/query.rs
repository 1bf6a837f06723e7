//! The parameters in a request's URL.

use std::fmt::Display;
use std::str::FromStr;

use huntlog_proto::v1;

use super::problem::Problem;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Text,
    Number,
    Flag,
    /// Text that may be given several times.
    List,
}

/// A parameter's name, type and description.
#[derive(Debug, Clone, Copy)]
pub(super) struct Parameter(pub &'static str, pub Type, pub &'static str);

pub(super) struct Query(Vec<(&'static str, String)>);

impl Query {
    /// Refuses parameters that are not `known`, since a mistyped filter would widen the result.
    pub(super) fn parse(text: &str, known: &[Parameter]) -> Result<Self, Problem> {
        let mut query = Self(Vec::new());
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            let Some(&Parameter(name, kind, _)) = known.iter().find(|it| it.0 == name) else {
                let known = Vec::from_iter(known.iter().map(|it| it.0)).join(", ");
                let message = format!("unknown parameter; this route takes [{known}]");
                return Err(Problem::invalid(&name, message));
            };
            if kind != Type::List && query.text(name).is_some() {
                return Err(Problem::invalid(name, "it is given twice"));
            }
            query.0.push((name, value.into_owned()));
        }
        Ok(query)
    }

    pub(super) fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        let values = self.0.iter().filter(move |(it, _)| *it == name);
        values.map(|(_, value)| value.as_str())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.list(name).next()
    }

    /// Returns a parameter's value, or the type's default if it is absent.
    pub(super) fn get<T: FromStr<Err: Display> + Default>(&self, name: &str) -> Result<T, Problem> {
        let value = self.text(name).map(str::parse::<T>).transpose();
        let value = value.map_err(|error| Problem::invalid(name, error.to_string()))?;
        Ok(value.unwrap_or_default())
    }

    /// Returns a flag, in any spelling that a language gives its booleans.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Problem> {
        match self.text(name).map(str::to_ascii_lowercase).as_deref() {
            Some("true" | "1") => Ok(true),
            Some("false" | "0") | None => Ok(false),
            Some(_) => Err(Problem::invalid(name, "give true or false")),
        }
    }

    pub(super) fn moment(&self) -> Result<Option<v1::Moment>, Problem> {
        let parse =
            |text| huntlog_json::parse_moment(text, "offset:N and rev:N; a + in a URL is %2B");
        let moment = self.text("at").map(parse).transpose();
        moment.map_err(|error| Problem::invalid("at", error))
    }

    pub(super) fn time(&self, name: &str) -> Result<Option<prost_types::Timestamp>, Problem> {
        let time = self
            .text(name)
            .map(huntlog_util::time::parse_time_or_date)
            .transpose();
        time.map_err(|error| Problem::invalid(name, format!("{error}; a + in a URL is %2B")))
    }

    pub(super) fn consistency(&self) -> Result<Option<v1::Consistency>, Problem> {
        let level = Some(v1::consistency::Level::Stale(v1::Stale::default()));
        Ok(self.flag("stale")?.then_some(v1::Consistency { level }))
    }
}
