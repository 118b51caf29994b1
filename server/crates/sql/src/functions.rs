//! The shared function library, and the SQL syntax that calls its functions.

pub mod syntax;

pub use kalam_functions::library::*;
