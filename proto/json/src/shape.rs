//! The parts of documents that borrow from a message and serialise without a tree of values.

use serde::{Serialize, Serializer};

/// Defines a struct with these fields, and returns an instance of it. A field that is written as
/// `key if (condition): value` is left out unless the condition holds.
///
/// List the keys in alphabetical order. A [`serde_json::Value`] sorts its keys, and a document must
/// have the same bytes whether or not it passes through one.
macro_rules! object {
    ($($key:ident $(if ($is_present:expr))?: $value:expr),* $(,)?) => {{
        // Each field has a type parameter of its own name, so that its type is inferred.
        #[allow(non_camel_case_types)]
        mod shape {
            #[derive(serde::Serialize)]
            pub(super) struct Object<$($key),*> {
                $(#[serde(skip_serializing_if = "Option::is_none")]
                pub(super) $key: Option<$key>,)*
            }
        }
        shape::Object { $($key: if true $(&& $is_present)? { Some($value) } else { None },)* }
    }};
}
pub(crate) use object;

/// An array whose items are made while it is written.
pub(crate) struct Array<I>(pub(crate) I);

impl<I: Iterator<Item: Serialize> + Clone> Serialize for Array<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}
