//! Finds the operation that a server runs for a GraphQL request, without its schema.
//!
//! Whatever servers may read in different ways is an error. Each error is a sentence for the
//! sender, and may quote names from the request, but never a value.
//!
//! Sources: <https://spec.graphql.org/October2021/> and
//! <https://graphql.github.io/graphql-over-http/draft/>.

pub use self::{
    operation::{Field, Operation},
    request::{Request, RequestError},
    syntax::OperationType,
    view::Masks,
};

#[cfg(test)]
mod fuzz_tests;
mod operation;
mod request;
mod syntax;
#[cfg(test)]
mod tests;
mod tokens;
mod view;
