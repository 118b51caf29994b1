use std::sync::Arc;

use kalam_link_core::ErrorCode;

use super::*;
use crate::column_restriction::AllowedValues;

const ROOM: usize = 0;
const AUTHOR: usize = 1;

fn numbers(numbers: &[i64]) -> Vec<Value> {
    numbers.iter().copied().map(Value::BigInt).collect()
}

fn rule(lists: &[(usize, &[i64])]) -> PolicyRule {
    let list = |(column, values): &(usize, &[i64])| (*column, ValueSet::new(numbers(values)));
    PolicyRule {
        lists: lists.iter().map(list).collect(),
        ..PolicyRule::default()
    }
}

fn policy_filter(rules: Vec<PolicyRule>) -> PolicyFilter {
    PolicyFilter::new(rules, vec![ROOM, AUTHOR])
}

fn rooms(values: &[i64]) -> Vec<Restriction> {
    vec![Restriction {
        column: ROOM,
        allowed: AllowedValues::OneOf(numbers(values)),
    }]
}

#[test]
fn rules_are_combined_with_or_and_their_parts_with_and() {
    let filter = policy_filter(vec![
        rule(&[(ROOM, &[3, 1])]),
        rule(&[(ROOM, &[2]), (AUTHOR, &[7])]),
    ]);
    assert!(filter.allows(&numbers(&[1, 0])).unwrap());
    assert!(filter.allows(&numbers(&[2, 7])).unwrap());
    assert!(!filter.allows(&numbers(&[2, 0])).unwrap());
    assert!(!filter.allows(&[Value::Null, Value::BigInt(7)]).unwrap());
    assert!(
        !PolicyFilter::new(Vec::new(), Vec::new())
            .allows(&numbers(&[1, 0]))
            .unwrap()
    );
}

#[test]
fn a_query_reads_only_the_rooms_that_policies_allow() {
    let filter = policy_filter(vec![
        rule(&[(ROOM, &[2]), (AUTHOR, &[7])]),
        rule(&[(ROOM, &[1, 2, 3])]),
    ]);
    let narrowed = |values| {
        let all = filter.narrow(&rooms(values));
        Vec::from_iter(all.into_iter().map(|one| one.restrictions))
    };
    assert_eq!(narrowed(&[2, 9]), [rooms(&[2])]);
    assert!(narrowed(&[9]).is_empty());
}

#[test]
fn the_filter_for_one_room_is_independent_of_other_rooms() {
    let of_room = |rooms: &[i64]| {
        policy_filter(vec![rule(&[(ROOM, rooms)])])
            .restricted_to(ROOM, &Value::BigInt(2))
            .unwrap()
    };
    assert!(of_room(&[1, 2]).has_same_lists(&of_room(&[2, 3])));
    assert!(!of_room(&[1, 2]).has_same_lists(&of_room(&[1, 3])));
}

#[test]
fn i16_the_filter_for_one_room_allows_no_other_room() {
    let filter = policy_filter(vec![rule(&[(ROOM, &[1])]), rule(&[(AUTHOR, &[7])])]);
    let filter = filter.restricted_to(ROOM, &Value::BigInt(2)).unwrap();
    assert!(filter.allows(&numbers(&[2, 7])).unwrap());
    assert!(!filter.allows(&numbers(&[3, 7])).unwrap());
}

/// The even numbers. The lookup of zero fails.
struct Even;

impl LargeSet for Even {
    fn contains(&self, value: &Value) -> Result<bool, LookupError> {
        match value {
            Value::BigInt(0) => Err(LookupError {
                code: ErrorCode::DataCorrupt,
                source: "unreadable".into(),
            }),
            _ => Ok(matches!(value, Value::BigInt(number) if number % 2 == 0)),
        }
    }
}

fn even_rooms() -> PolicyRule {
    let set: Arc<dyn LargeSet> = Arc::new(Even);
    PolicyRule {
        large_sets: vec![(ROOM, set)],
        ..PolicyRule::default()
    }
}

#[test]
fn a_large_set_narrows_only_the_values_that_a_query_names() {
    let filter = policy_filter(vec![even_rooms()]);
    assert!(filter.narrow(&[])[0].restrictions.is_empty());
    assert_eq!(filter.narrow(&rooms(&[1, 2]))[0].restrictions, rooms(&[2]));
    assert!(filter.narrow(&rooms(&[1])).is_empty());
}

#[test]
fn i13_a_failed_lookup_is_an_error_unless_another_rule_allows_the_row() {
    let filter = policy_filter(vec![even_rooms(), rule(&[(AUTHOR, &[7])])]);
    assert!(filter.allows(&numbers(&[0, 7])).unwrap());
    assert!(filter.allows(&numbers(&[0, 1])).is_err());
    let alone = policy_filter(vec![even_rooms()]);
    assert_eq!(alone.narrow(&rooms(&[0]))[0].restrictions, rooms(&[0]));
}

#[test]
fn i16_rules_are_compared_by_policy_even_if_a_set_was_large() {
    let of_room = |rules: Vec<PolicyRule>| {
        policy_filter(rules)
            .restricted_to(ROOM, &Value::BigInt(2))
            .unwrap()
    };
    let (member, stranger) = (|| rule(&[(ROOM, &[2])]), || rule(&[(ROOM, &[3])]));
    let before = of_room(vec![even_rooms(), stranger()]);
    assert!(before.has_same_lists(&of_room(vec![member(), stranger()])));
    assert!(!before.has_same_lists(&of_room(vec![stranger(), member()])));
}

#[test]
fn an_and_over_ors_is_multiplied_out_while_it_is_small() {
    let either = |room: i64| vec![rule(&[(ROOM, &[room, 100])]), rule(&[(AUTHOR, &[7])])];
    for (operands, rules) in [(2, 4), (6, 64), (7, 1), (70, 1)] {
        let filter = policy_filter(PolicyRule::all((0..operands).map(either).collect()));
        assert_eq!(filter.rules().count(), rules);
        assert!(filter.allows(&numbers(&[100, 0])).unwrap());
        assert!(filter.allows(&numbers(&[0, 7])).unwrap());
        assert!(!filter.allows(&numbers(&[0, 0])).unwrap());
    }
}

#[test]
fn rules_list_the_values_of_a_column_only_if_each_rule_does() {
    let many = PolicyRule::any((0..70).map(|room| vec![rule(&[(ROOM, &[room])])]).collect());
    assert_eq!(many.len(), 1);
    let listed = PolicyRule::listed_values(&many, ROOM).unwrap();
    assert_eq!(listed.values(), numbers(&Vec::from_iter(0..70)));
    let mixed = [rule(&[(ROOM, &[1])]), rule(&[(AUTHOR, &[7])])];
    assert_eq!(PolicyRule::listed_values(&mixed, ROOM), None);
}
