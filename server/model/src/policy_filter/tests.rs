use super::*;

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
    assert!(filter.allows(&numbers(&[1, 0])));
    assert!(filter.allows(&numbers(&[2, 7])));
    assert!(!filter.allows(&numbers(&[2, 0])));
    assert!(!filter.allows(&[Value::Null, Value::BigInt(7)]));
    assert!(!PolicyFilter::new(Vec::new(), Vec::new()).allows(&numbers(&[1, 0])));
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
        policy_filter(vec![rule(&[(ROOM, rooms)])]).restricted_to(ROOM, &Value::BigInt(2))
    };
    assert!(of_room(&[1, 2]).has_same_lists(&of_room(&[2, 3])));
    assert!(!of_room(&[1, 2]).has_same_lists(&of_room(&[1, 3])));
}
