//! Tests of the repository as a whole. They are in this crate because it compiles quickly.

mod tidy;
