//! Readers of what people write in files and on command lines.

pub mod document;
pub mod duration;
