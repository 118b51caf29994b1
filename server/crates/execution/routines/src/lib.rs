//! Compiles functions, procedures, triggers and DO blocks to flat lists of instructions. It does no I/O:
//! `kalam-executor` interprets the instructions, and runs their SQL as ordinary statements with typed parameters.
//!
//! The modules are layers, listed from top to bottom. A module may import only the modules below it.
//!
//! | Module | Purpose |
//! |---|---|
//! | `policy_expansion` | Replaces the calls in a policy by the functions' bodies, and adds the policies of the tables that it reads. |
//! | `cache` | Keeps the compiled routines and triggers of the current catalog. |
//! | `access` | Derives the tables that a program can use, through calls, triggers and cascades. |
//! | `compile` | Parses PL/pgSQL and SQL bodies, and finds the variables and calls in their SQL. |
//! | `frame` | Holds the variables of one call. |
//! | `program` | Defines the instructions. |
//! | `fragment` | Binds one expression or statement to the values of its variables. |
//! | `values` | Converts values and records. |
//! | `conditions` | Names, catches and redacts errors. |

pub mod access;
pub mod cache;
pub mod compile;
pub mod conditions;
pub mod fragment;
pub mod frame;
pub mod policy_expansion;
pub mod program;
pub mod values;
