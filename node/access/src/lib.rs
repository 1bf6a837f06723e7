//! The rules of access: identities with their roles and scopes, and the permission that each
//! method needs. Nodes enforce these rules, and `huntctl access check` explains them.

mod add_token;
mod file;
mod identity;
mod methods;
#[cfg(test)]
mod tests;
mod tokens;

pub use add_token::add_token;
pub use file::{
    Access, AccessError, IDENTITIES_MAX, SPIFFE_PREFIX, check_identity_name, check_name,
};
pub use identity::{ALL_HUNTS, Allowed, Forbidden, Identity, LOCAL, Quota, Scope, Subject};
pub use methods::{METHODS, Permission, Role, Rule, Scopes};
pub use tokens::{TOKEN_PREFIX, TokenHash, hash_token, token_lines};
