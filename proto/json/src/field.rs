//! Conversions of single fields.

use huntlog_util::time::{parse_signed_duration, parse_time};

use crate::error::FieldError;

pub(crate) fn time(
    field: &str,
    text: Option<String>,
) -> Result<Option<prost_types::Timestamp>, FieldError> {
    text.map(|text| parse_time(&text).map_err(|error| FieldError::new(field, error)))
        .transpose()
}

pub(crate) fn duration(
    field: &str,
    text: Option<String>,
) -> Result<Option<prost_types::Duration>, FieldError> {
    let parse = |text: String| {
        let signed = parse_signed_duration(&text).map_err(|it| it.to_string())?;
        let duration = std::time::Duration::try_from(signed).ok();
        let duration = duration.and_then(|it| it.try_into().ok());
        duration.ok_or_else(|| format!("{text:?} is negative"))
    };
    (text.map(parse).transpose()).map_err(|message| FieldError::new(field, message))
}

pub(crate) fn format_duration(duration: Option<prost_types::Duration>) -> Option<String> {
    duration.map(|it| format!("{:#}", jiff::SignedDuration::new(it.seconds, it.nanos)))
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

pub(crate) fn bytes(field: &str, text: &str) -> Result<Vec<u8>, FieldError> {
    // The library would accept this prefix.
    if text.starts_with("0x") || text.starts_with("0X") {
        return Err(FieldError::new(field, "leave out the prefix 0x"));
    }
    hex::decode(text).map_err(|error| FieldError::new(field, error))
}

/// Defines documents that have exactly the fields of the message of the same name, and the
/// conversions in both directions.
macro_rules! mirror {
    ($($name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty),* };)*) => {$(
        #[derive(Debug, Serialize, Deserialize, schemars::JsonSchema)]
        #[serde(deny_unknown_fields)]
        pub(super) struct $name {
            $($(#[$attribute])* $field: $type,)*
        }

        impl From<$name> for proto::$name {
            fn from($name { $($field),* }: $name) -> Self {
                Self { $($field),* }
            }
        }

        impl From<proto::$name> for $name {
            fn from(proto::$name { $($field),* }: proto::$name) -> Self {
                Self { $($field),* }
            }
        }
    )*};
}
pub(crate) use mirror;
