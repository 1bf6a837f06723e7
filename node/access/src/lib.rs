//! The rules of access: identities with their roles and scopes, and the permission that each
//! method needs. Nodes enforce these rules, and `huntctl access check` explains them.

mod file;
mod identity;
mod methods;
#[cfg(test)]
mod tests;

pub use file::{
    Access, AccessError, IDENTITIES_MAX, TOKEN_PREFIX, TokenHash, check_name, hash_token,
    line_and_column,
};
pub use identity::{Forbidden, Identity, LOCAL, Quota, Scope};
pub use methods::{METHODS, Permission, Role};
