//! A list of names in a file, in which `["*"]` means all.

use std::fmt::Display;

/// Some names, or all of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Deserialize)]
#[serde(try_from = "Vec<String>", bound(deserialize = "T: TryFrom<String, Error: Display>"))]
pub enum Selector<T> {
    /// `*`
    All,
    Some(Vec<T>),
}

/// Why a list is not a [`Selector`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError<E> {
    #[error("the list must not be empty; use [\"*\"] for all")]
    Empty,
    #[error("\"*\" means all, so it must be the only entry")]
    WildcardAmongNames,
    /// The position is counted from 1.
    #[error("entry {position} of the list {error}")]
    InvalidName { position: usize, error: E },
}

impl<T: PartialEq> Selector<T> {
    pub fn selects(&self, name: &T) -> bool {
        match self {
            Self::All => true,
            Self::Some(names) => names.contains(name),
        }
    }

    /// Whether it selects any name but this one.
    pub fn selects_other_than(&self, name: &T) -> bool {
        match self {
            Self::All => true,
            Self::Some(names) => names.iter().any(|other| other != name),
        }
    }
}

impl<T: TryFrom<String, Error: Display>> TryFrom<Vec<String>> for Selector<T> {
    type Error = SelectorError<T::Error>;

    fn try_from(names: Vec<String>) -> Result<Self, Self::Error> {
        if names == ["*"] {
            return Ok(Self::All);
        }
        if names.is_empty() {
            return Err(SelectorError::Empty);
        }
        if names.iter().any(|name| name == "*") {
            return Err(SelectorError::WildcardAmongNames);
        }
        let names = names.into_iter().zip(1..).map(|(name, position)| {
            T::try_from(name).map_err(|error| SelectorError::InvalidName { position, error })
        });
        names.collect::<Result<_, _>>().map(Self::Some)
    }
}
