//! Cargo compiles a library twice if build scripts and programs need different features of it. The
//! manifest of this empty crate asks for the missing features on each side, as `cargo hakari` does.
//!
//! No crate depends on this one, so it does not affect a release, which builds single packages.
