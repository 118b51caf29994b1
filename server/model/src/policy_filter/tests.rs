use super::*;

const ROOM: usize = 0;
const AUTHOR: usize = 1;

fn numbers(numbers: &[i64]) -> Vec<Value> {
    numbers.iter().copied().map(Value::BigInt).collect()
}

fn rule(lists: &[(usize, &[i64])]) -> Rule {
    let list = |(column, values): &(usize, &[i64])| (*column, ValueSet::new(numbers(values)));
    Rule {
        lists: lists.iter().map(list).collect(),
        ..Rule::default()
    }
}

fn permit(rules: Vec<Rule>) -> Permit {
    Permit::new(rules, vec![ROOM, AUTHOR])
}

fn rooms(values: &[i64]) -> Vec<Restriction> {
    vec![Restriction {
        column: ROOM,
        allowed: Allowed::OneOf(numbers(values)),
    }]
}

#[test]
fn rules_are_joined_by_or_and_their_parts_by_and() {
    let permit = permit(vec![
        rule(&[(ROOM, &[3, 1])]),
        rule(&[(ROOM, &[2]), (AUTHOR, &[7])]),
    ]);
    assert!(permit.admits(&numbers(&[1, 0])));
    assert!(permit.admits(&numbers(&[2, 7])));
    assert!(!permit.admits(&numbers(&[2, 0])));
    assert!(!permit.admits(&[Value::Null, Value::BigInt(7)]));
    assert!(!Permit::new(Vec::new(), Vec::new()).admits(&numbers(&[1, 0])));
}

#[test]
fn a_filter_reads_only_those_of_its_rooms_that_are_admitted() {
    let permit = permit(vec![
        rule(&[(ROOM, &[2]), (AUTHOR, &[7])]),
        rule(&[(ROOM, &[1, 2, 3])]),
    ]);
    let narrowed = |values| {
        let all = permit.narrow(&rooms(values));
        Vec::from_iter(all.into_iter().map(|one| one.restrictions))
    };
    assert_eq!(narrowed(&[2, 9]), [rooms(&[2])]);
    assert!(narrowed(&[9]).is_empty());
}

#[test]
fn the_permit_of_one_room_does_not_change_with_other_rooms() {
    let of_room =
        |rooms: &[i64]| permit(vec![rule(&[(ROOM, rooms)])]).only(ROOM, &Value::BigInt(2));
    assert!(of_room(&[1, 2]).has_same_lists(&of_room(&[2, 3])));
    assert!(!of_room(&[1, 2]).has_same_lists(&of_room(&[1, 3])));
}
