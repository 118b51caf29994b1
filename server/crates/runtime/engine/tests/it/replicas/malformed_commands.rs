//! A fuzz test of `apply`. A command that panics or fails would stop every replica, and again at every start.
//!
//! It damages one field of a valid command. The commands that only `apply` itself creates, as follow-ups, are not
//! damaged.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use kalam_model::Command;
use kalam_testkit::by_form;
use serde_json::{Value as Json, json};

use super::check_replicas;
use crate::log_generator::LogGenerator;
use crate::support::{Fixture, Random};

const SEEDS: u64 = 5;
const COMMANDS: usize = 400;

/// Returns the JSON pointers of all values within `json`.
fn pointers(json: &Json, own: &str) -> Vec<String> {
    let children = match json {
        Json::Array(items) => Vec::from_iter(
            items
                .iter()
                .enumerate()
                .map(|(index, item)| (index.to_string(), item)),
        ),
        Json::Object(fields) => {
            Vec::from_iter(fields.iter().map(|(name, field)| (name.clone(), field)))
        }
        _ => Vec::new(),
    };
    let within = children
        .into_iter()
        .flat_map(|(name, child)| pointers(child, &format!("{own}/{name}")));
    within.chain([own.to_owned()]).collect()
}

fn pick<T: Clone>(random: &mut Random, items: &[T]) -> T {
    items[random.below(items.len() as u64) as usize].clone()
}

/// Returns a value that is likely to have the same type as `value`, and unlikely to be valid.
fn replacement(value: &Json, random: &mut Random) -> Json {
    match value {
        Json::Bool(flag) => json!(!flag),
        Json::Number(number) => {
            let near = number.as_u64().unwrap_or_default();
            let limits = [
                u16::MAX.into(),
                u32::MAX.into(),
                i64::MAX.unsigned_abs(),
                u64::MAX,
            ];
            let (limit, small) = (pick(random, &limits), random.below(5));
            pick(
                random,
                &[
                    json!(0),
                    json!(small),
                    json!(near ^ 1),
                    json!(limit),
                    json!(limit),
                    json!(i64::MIN),
                ],
            )
        }
        Json::String(text) => {
            let other_variants = [
                "User", "Shared", "Stream", "Null", "Text", "Int", "BigInt", "Boolean", "Uuid",
            ];
            let other = pick(random, &other_variants);
            let others = [other.to_owned(), other.to_lowercase(), other.to_uppercase()];
            let damaged = [
                String::new(),
                "\0/..é".to_owned(),
                text.repeat(2_000),
                format!("({text}"),
            ];
            json!(pick(random, &[&others[..], &damaged[..]].concat()))
        }
        Json::Array(items) if !items.is_empty() => {
            let mut items = items.clone();
            match random.below(4) {
                0 => items.clear(),
                1 => items.truncate(items.len() - 1),
                2 => items.rotate_left(1),
                _ => items.push(items[0].clone()),
            }
            Json::Array(items)
        }
        _ => pick(
            random,
            &[
                json!(null),
                json!(0),
                json!("Null"),
                json!("Shared"),
                json!({"Text": "x"}),
                json!({"Int": 1}),
            ],
        ),
    }
}

/// Returns the command with one value changed, if that is still a command.
fn damage(command: &Command, random: &mut Random) -> Option<Command> {
    let mut json = serde_json::to_value(command).unwrap();
    let pointer = pick(random, &pointers(&json, ""));
    let value = json.pointer_mut(&pointer).unwrap();
    *value = replacement(value, random);
    serde_json::from_value(json).ok()
}

fn fuzz(generator: &mut LogGenerator) {
    while generator.log.len() < COMMANDS {
        let command = generator.next_command();
        // Writes are frequent, and the other commands need the rows that they produce.
        let one_in = if matches!(command, Command::Write(_)) {
            4
        } else {
            2
        };
        let attempts = if generator.random.below(one_in) == 0 {
            8
        } else {
            0
        };
        let damaged = (0..attempts).find_map(|_| damage(&command, &mut generator.random));
        generator.apply(damaged.unwrap_or(command));
    }
    check_replicas(&generator.log, &mut generator.random);
}

#[test]
#[ignore = "slow"]
fn i2_no_malformed_command_stops_a_replica_or_makes_replicas_differ() {
    let mut failures = BTreeMap::new();
    for seed in 0..by_form(SEEDS, 50, 300) {
        let mut generator = LogGenerator::new(seed, Fixture::of_cluster());
        if catch_unwind(AssertUnwindSafe(|| fuzz(&mut generator))).is_err() {
            let last = format!("{:?}", generator.log.last().unwrap());
            println!(
                "seed {seed} failed after {} commands: {last:.1500}",
                generator.log.len()
            );
            failures.insert(seed, generator.log.len());
        }
    }
    assert_eq!(failures, BTreeMap::new());
}
