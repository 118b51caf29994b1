//! Tests of the query syntax, matching and highlights.

use kalam_testkit::short_or_long;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn parse(query: &str) -> TextQuery {
    TextQuery::parse(query, Analyzer::English).unwrap()
}

fn check(text: &str, matching: &[&str], others: &[&str]) {
    for query in matching.iter().chain(others) {
        assert_eq!(
            parse(query).matches(text),
            matching.contains(query),
            "{query} in {text}"
        );
    }
}

#[test]
fn long_words_are_compared_whole() {
    for start in ["a".repeat(64), "ж".repeat(32), "ж".repeat(300)] {
        let [word, other, prefix, longer_prefix] =
            ["bc", "bd", "*", "b*"].map(|end| format!("{start}{end}"));
        let (capitals, without_other) = (word.to_uppercase(), format!("{word} -{other}"));
        check(
            &format!("https://example.com/{word}"),
            &[&word, &capitals, &prefix, &longer_prefix, &without_other],
            &[&other, &start],
        );
        check(&start, &[&start, &prefix], &[&word, &longer_prefix]);
        assert!(parse(&start).needs_recheck());
        let question = format!("{other} {word} {other}");
        let natural =
            TextQuery::parse_in_mode(&question, Analyzer::English, QueryMode::Natural).unwrap();
        assert!(natural.matches(&word) && !natural.matches(&start));
    }
}

#[test]
fn operators_work_as_in_web_search() {
    check(
        "The meetings in New York moved: use --force, or e-mail Ann",
        &[
            "york MEETING",
            "\"new york\"",
            "“new york",
            "\"new yo\"*",
            "meeti*",
            "paris OR york ann",
            "york -paris",
            "york -\"york new\"",
            "OR york OR",
            "OR",
            "york - ann",
            "--force",
            "e-mail",
            "ann,york",
            "(york) & ann!",
        ],
        &[
            "york paris",
            "\"york new\"",
            "meeti",
            "paris rome OR york",
            "york -moving",
            "york -an*",
            "mail-e",
            "-paris",
            "",
            "\"",
            "* - \"\"",
        ],
    );
}

#[test]
fn case_accents_and_compatibility_forms_are_ignored() {
    check(
        "Café STRAßE Łódź İstanbul ﬁn ＡＢＣ co\u{ad}op don’t",
        &[
            "cafe",
            "CAFE\u{301}",
            "strasse",
            "lodz",
            "istanbul",
            "fin",
            "abc",
            "coop",
            "don't",
        ],
        &["caf"],
    );
    check(
        "Ёлка мой οδός كَتَبَ हिन्दी ok👍🏽❤\u{fe0f}",
        &["елка", "МОЙ", "ΟΔΟΣ", "كتب", "हिन्दी", "👍", "❤", "ok"],
        &["мои", "हिन", "👎"],
    );
}

#[test]
fn scripts_without_spaces_match_any_substring() {
    check(
        "明日は東京大学でiPhoneのガイド",
        &[
            "東京",
            "京",
            "東京大学",
            "大学でiphone",
            "ド",
            "ｶﾞｲﾄﾞ",
            "大学\u{3000}明日",
        ],
        &["京東", "東大", "カイト"],
    );
    check(
        "สวัสดีครับ 서울에서",
        &[
            "สวัสดี",
            "ครับ",
            "서울",
            "\u{1109}\u{1165}\u{110b}\u{116e}\u{11af}",
        ],
        &["서우"],
    );
}

#[test]
fn highlights_count_code_points_and_are_merged() {
    let query = parse("\"new york\" york run 東京 -in");
    assert_eq!(
        query.highlights("🙂 running in New York, new 東京都"),
        [2..9, 13..21, 27..29]
    );
}

#[test]
fn a_natural_question_has_any_length_and_matches_any_word() {
    let pasted = String::from_iter((0..5_000).map(|number| format!("é{number} ")));
    let long = format!("Invoices: {pasted} Who is paying?");
    let dates = "2024年1月2日から2025年3月4日まで、".repeat(9) + "契約の期間は？";
    for (question, matching, other) in [
        (long.as_str(), "an invoice", "é2500"),
        (long.as_str(), "she pays", "nothing"),
        (dates.as_str(), "この契約書", "私は"),
        ("-cats \"big dog*", "a cat", "dogma"),
        ("Maria's?", "Maria", "it's"),
        ("猫?", "猫舌", "犬"),
    ] {
        let query =
            TextQuery::parse_in_mode(question, Analyzer::English, QueryMode::Natural).unwrap();
        assert!(
            query.matches(matching) && !query.matches(other),
            "{matching}"
        );
    }
}

#[test]
fn the_length_of_a_query_is_limited() {
    for (unit, max) in [("a ", 32), ("東", 128)] {
        assert!(parse(&unit.repeat(max)).matches(&unit.repeat(max)));
        assert!(TextQuery::parse(&unit.repeat(max + 1), Analyzer::Simple).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: short_or_long(1_000, 10_000), rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn i15_the_indexed_terms_find_every_match(
        text in "(run|ning|s|東|京|é|🇪|'| | |-|\\PC){0,16}",
        query in "(run|n|ning|s|東|京|e|é|🇪|'| | OR |-|\"|\\*|\\PC){0,6}",
    ) {
        let (query, stored) = (parse(&query), Analyzer::English.analyze(&text, AnalyzerVersion::CURRENT).frequencies);
        let is_stored = |term: &Term| stored.keys().any(|key| *key == term.text || (term.is_prefix && key.starts_with(&term.text)));
        let present = query.scored_terms().iter().filter(|(terms, _)| terms.iter().any(is_stored)).map(|(_, bits)| bits).sum();
        if query.matches(&text) {
            prop_assert!(query.may_match(present) && !query.highlights(&text).is_empty());
            prop_assert!(query.required_terms().into_iter().all(|terms| terms.into_iter().any(is_stored)));
        } else {
            prop_assert!(query.needs_recheck() || !query.may_match(present));
        }
    }
}
