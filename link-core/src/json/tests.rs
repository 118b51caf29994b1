use proptest::prelude::*;
use serde_json::Value as Json;

use super::*;

fn is_json(text: &str) -> bool {
    // Parse into a value, because serde_json validates strings less strictly when it skips them.
    serde_json::from_str::<Json>(text).is_ok()
}

#[test]
fn validation_agrees_with_serde_json() {
    for text in [
        "null",
        "nul",
        "true",
        "false",
        "0",
        "-0",
        "01",
        "1.",
        "1.5",
        ".5",
        "-",
        "1e5",
        "1E+5",
        "1e",
        "1e-",
        "\"\"",
        "\"a",
        "\"\\x\"",
        "\"\\u12\"",
        "\"\\u0041\"",
        "\"\n\"",
        "[]",
        "[1]",
        "[1,]",
        "[,]",
        "[1 2]",
        "{}",
        "{\"a\":1}",
        "{\"a\":1,}",
        "{\"a\"}",
        "{a:1}",
        "{\"a\":}",
        "[[],{}]",
        "[}",
        "{]",
        "",
        " ",
        " 1 ",
        "1 1",
        "{\"a\":[{\"b\":\"}\"}]}",
        "[1]]",
        "NaN",
        "+1",
        "truefalse",
        "{\"a\" : [ 1 , 2 ] , \"b\" : null }",
        "\u{feff}1",
        "\"\u{7f}\"",
        "1e400",
    ] {
        // A number that overflows a double is still valid JSON.
        let expected = is_json(text) || text == "1e400";
        assert_eq!(one_value(text).is_ok(), expected, "{text}");
    }
}

#[test]
fn nesting_is_bounded() {
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    assert!(one_value(&nested(DEPTH_MAX)).is_ok());
    assert!(one_value(&nested(DEPTH_MAX + 1)).is_err());
    assert!(one_value(&"[".repeat(1_000_000)).is_err());
}

#[test]
fn objects_and_arrays_are_read_piece_by_piece() {
    let mut reader = Reader::new(r#" { "a" : 7, "b\n": [true, null, {"c": 1.50}] } "#);
    let mut seen = Vec::new();
    reader
        .object(&mut |name, value| {
            if name == "a" {
                seen.push(value.unsigned()?.to_string());
                return Ok(());
            }
            seen.push(name.to_owned());
            value.array(&mut |item| {
                seen.push(match item.null() {
                    true => "nothing".to_owned(),
                    false => item.raw()?.to_owned(),
                });
                Ok(())
            })
        })
        .unwrap();
    reader.end().unwrap();
    assert_eq!(seen, ["7", "b\n", "true", "nothing", "{\"c\": 1.50}"]);
}

#[test]
fn a_wrong_structure_is_distinguished_from_malformed_json() {
    let kind = |error: JsonError| error.kind;
    assert_eq!(
        Reader::new("{}").array(&mut |_| Ok(())).map_err(kind),
        Err(JsonErrorKind::Shape)
    );
    assert_eq!(
        Reader::new("-1").unsigned().map_err(kind),
        Err(JsonErrorKind::Shape)
    );
    assert_eq!(
        Reader::new("[1").raw().map_err(kind),
        Err(JsonErrorKind::Malformed)
    );
}

#[test]
fn an_unpaired_surrogate_is_rejected() {
    for text in [
        r#""\ud800""#,
        r#""\udc00""#,
        r#""\ud800x\udc00""#,
        r#""\ud800\ud800""#,
    ] {
        assert!(Reader::new(text).text().is_err(), "{text}");
    }
    assert_eq!(Reader::new(r#""\ud83d\ude00\\u""#).text().unwrap(), "😀\\u");
}

#[test]
fn an_unpaired_surrogate_does_not_hide_the_later_fields() {
    let write = r#"{"patches":[{"\ud83d":"\ud83d"}],"at":7}"#;
    assert_eq!(number_field(write, "at"), Some(7));
}

#[test]
fn an_error_has_its_position() {
    let error = one_value(r#"{"a":[1 2]}"#).unwrap_err();
    assert_eq!(error.to_string(), "valid JSON expected at byte 8");
}

fn values() -> impl Strategy<Value = Json> {
    let leaf = prop_oneof![
        Just(Json::Null),
        any::<bool>().prop_map(Json::from),
        any::<i64>().prop_map(Json::from),
        any::<f64>().prop_map(Json::from),
        ".{0,8}".prop_map(Json::from),
        "[\"\\\\\n/\u{8}\u{1}é😀]{0,6}".prop_map(Json::from),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..4).prop_map(Json::from),
            proptest::collection::vec((".{0,4}", inner), 0..4)
                .prop_map(|fields| Json::Object(fields.into_iter().collect())),
        ]
    })
}

proptest! {
    #[test]
    fn every_value_is_one_value(value in values()) {
        for text in [value.to_string(), serde_json::to_string_pretty(&value).unwrap()] {
            prop_assert_eq!(one_value(&text).unwrap(), text.as_str());
        }
    }

    #[test]
    fn mutated_text_is_validated_as_by_serde_json(
        value in values(), at in any::<prop::sample::Index>(), with in "[\\[\\]{}\",:0-9a-z\\\\ ]?",
    ) {
        let text = value.to_string();
        let characters: Vec<char> = text.chars().collect();
        let at = at.index(characters.len());
        let changed: String = characters[..at].iter().copied().chain(with.chars()).chain(characters[at + 1..].iter().copied()).collect();
        let judged = one_value(&changed).is_ok();
        let expected = is_json(&changed);
        // Unpaired surrogates and overflowing numbers are detected only when they are decoded.
        let is_unread = changed.contains("\\u") || changed.contains('e');
        prop_assert!(judged == expected || (judged && is_unread), "{}", changed);
    }

    #[test]
    fn strings_round_trip(text in any::<String>()) {
        let mut written = String::new();
        append_string(&text, &mut written);
        prop_assert_eq!(&serde_json::from_str::<String>(&written).unwrap(), &text);
        prop_assert_eq!(Reader::new(&written).text().unwrap(), text.as_str());
        let escaped = Json::from(text.as_str()).to_string();
        prop_assert_eq!(Reader::new(&escaped).text().unwrap(), text.as_str());
    }
}
