use std::collections::BTreeMap;

use bytes::Bytes;
use geminga_proto::{
    SUBJECT_HEADER,
    ids::Offset,
    storage::v1::EntryHeader,
    v1::{self, PayloadFormat, RecordBatch},
};
use proptest::{collection, prelude::*, sample::select};
use prost::Message;

use super::{
    BYTES_MAX, Filter, TOKENS_MAX,
    pattern::{self, Pattern},
    rocketmq::translate,
};
use crate::{
    StoredBatch, as_native,
    kafka::other_side::{Compression, Said, produced},
    pulsar::{
        self,
        other_side::{MessageMetadata, Property, encrypted, framed},
    },
};

const PAGE: &str = include_str!("../../../../docs/reference/filters.md");

fn parsed(text: &str) -> Filter {
    Filter::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// The value of a filter for these headers; `None` is unknown.
fn truth(text: &str, headers: &BTreeMap<&str, &str>) -> Option<bool> {
    let passes = |text: &str| {
        parsed(text).matches_headers(|name| headers.get(name).map(|value| value.as_bytes()))
    };
    match (passes(text), passes(&format!("NOT ({text})"))) {
        (false, false) => None,
        (true, true) => panic!("{text} is both true and false"),
        (is_true, _) => Some(is_true),
    }
}

/// Matches by trying everything: `many` stands for any number of items, and `one` for one.
fn naive_match<T: PartialEq>(pattern: &[T], value: &[T], (many, one): (&T, &T)) -> bool {
    match pattern.split_first() {
        None => value.is_empty(),
        Some((first, rest)) if first == many => {
            (0..=value.len()).any(|skip| naive_match(rest, &value[skip..], (many, one)))
        }
        Some((first, rest)) => value.split_first().is_some_and(|(item, others)| {
            (first == one || first == item) && naive_match(rest, others, (many, one))
        }),
    }
}

fn naive_like(pattern: &str, value: &str) -> bool {
    let letters = |text: &str| text.chars().collect::<Vec<char>>();
    naive_match(&letters(pattern), &letters(value), (&'%', &'_'))
}

fn naive_words(pattern: &str, value: &str) -> bool {
    fn words(text: &str) -> Vec<&str> {
        if text.is_empty() { Vec::new() } else { text.split('.').collect() }
    }
    naive_match(&words(pattern), &words(value), (&"#", &"*"))
}

fn naive_and(left: Option<bool>, right: Option<bool>) -> Option<bool> {
    match (left, right) {
        (Some(false), _) | (_, Some(false)) => Some(false),
        (Some(true), Some(true)) => Some(true),
        _ => None,
    }
}

fn naive_or(left: Option<bool>, right: Option<bool>) -> Option<bool> {
    match (left, right) {
        (Some(true), _) | (_, Some(true)) => Some(true),
        (Some(false), Some(false)) => Some(false),
        _ => None,
    }
}

/// Compares a header with a value as it is written in a filter.
fn naive_compare(header: &str, sign: &str, value: &str) -> Option<bool> {
    let order = match value.strip_prefix('\'') {
        Some(text) => Ord::cmp(header, text.trim_end_matches('\'')),
        None if value == "TRUE" => header.parse::<bool>().ok()?.cmp(&true),
        None => header.parse::<f64>().ok()?.total_cmp(&value.parse::<f64>().ok()?),
    };
    Some(match sign {
        "=" => order.is_eq(),
        "<" => order.is_lt(),
        "<=" => order.is_le(),
        ">" => order.is_gt(),
        ">=" => order.is_ge(),
        _ => order.is_ne(),
    })
}

/// The headers of the message that [`any_condition`] is about.
fn message() -> BTreeMap<&'static str, &'static str> {
    [("n", "10"), ("f", "-2.5"), ("t", "ab"), ("b", "false"), ("e", "")].into()
}

/// A test of one header, with its value.
fn any_test() -> impl Strategy<Value = (String, Option<bool>)> {
    let name = select(vec!["n", "f", "t", "b", "e", "missing"]);
    let value = || select(vec!["9", "10", "1e1", "-2.5", "'10'", "'9'", "'ab'", "''", "TRUE"]);
    let sign = select(vec!["=", "<>", "!=", "<", "<=", ">", ">="]);
    let parts = (0..7u8, name, sign, value(), value(), "[ab]{0,2}", any::<bool>());
    parts.prop_map(|(kind, name, sign, one, other, text, is_negated)| {
        let header = message().get(name).copied();
        let is = |sign: &str, value: &str| naive_compare(header?, sign, value);
        let not = if is_negated { "NOT" } else { "" };
        let (test, value) = match kind {
            0 => return (format!("{name}{sign}{one}"), is(sign, one)),
            1 => (format!("is {not} null"), Some(header.is_none())),
            2 => (format!("{not} IN ({one},{other})"), naive_or(is("=", one), is("=", other))),
            3 => (
                format!("{not} BETWEEN {one} AND {other}"),
                naive_and(is(">=", one), is("<=", other)),
            ),
            4 => (format!("{not} CONTAINS '{text}'"), header.map(|all| all.contains(&text))),
            5 => (format!("{not} STARTSWITH '{text}'"), header.map(|all| all.starts_with(&text))),
            _ => (format!("{not} ENDSWITH '{text}'"), header.map(|all| all.ends_with(&text))),
        };
        (format!("\"{name}\" {test}"), value.map(|value| value != is_negated))
    })
}

/// A filter of at most nine tests, with its value. It relies on the precedence of `NOT` over `AND` over `OR`.
fn any_condition() -> impl Strategy<Value = (String, Option<bool>)> {
    any_test().prop_recursive(2, 9, 3, |inner| {
        (inner.clone(), inner.clone(), inner, any::<bool>()).prop_map(|(a, b, c, or_is_first)| {
            let not_b = b.1.map(|value| !value);
            match or_is_first {
                true => (
                    format!("({}) OR NOT ({}) AND ({})", a.0, b.0, c.0),
                    naive_or(a.1, naive_and(not_b, c.1)),
                ),
                false => (
                    format!("({}) and not ({}) or ({})", a.0, b.0, c.0),
                    naive_or(naive_and(a.1, not_b), c.1),
                ),
            }
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    #[test]
    fn a_filter_has_the_value_that_a_naive_evaluator_finds((text, value) in any_condition()) {
        prop_assert_eq!(truth(&text, &message()), value, "{}", text);
    }

    /// The padding moves the wildcards across the border of two lanes.
    #[test]
    fn patterns_match_what_backtracking_matches(
        padding in prop_oneof![Just(0usize), 52..66usize],
        like in "[aü€%_]{0,5}",
        text in "[aü€]{0,5}",
        words in collection::vec(select(vec!["a", "ab", "", "*", "#", "#", "a*"]), 0..5),
        subject in collection::vec(select(vec!["a", "a", "ab", "", "a*"]), 0..5),
    ) {
        let padding = "x".repeat(padding);
        let (like, text) = (format!("{padding}{like}"), format!("{padding}{text}"));
        let pattern = Pattern::like(&like, None).expect("no escape");
        prop_assert_eq!(pattern.matches(text.as_bytes()), naive_like(&like, &text));

        let first = if padding.is_empty() { padding } else { format!("{padding}.") };
        let words = format!("{first}{}", words.join("."));
        let subject = format!("{first}{}", subject.join("."));
        let pattern = Pattern::words(&words);
        prop_assert_eq!(pattern.matches(subject.as_bytes()), naive_words(&words, &subject));
    }

    #[test]
    fn any_text_is_a_filter_or_has_an_error_within_it(
        text in "(a|ü|1|e| |\n|'|\"|=|<|,|-|\\.|\\(|\\)|%| NOT | IN | AND | LIKE | ESCAPE | IS |\\PC){0,12}",
    ) {
        let translated = translate(&text, |_| None).expect("short");
        prop_assert!(Filter::parse(&text).is_err() || Filter::parse(&translated).is_ok(), "{}", translated);
        if let Err(error) = Filter::parse(&text) {
            prop_assert!((1..=text.chars().count() + 1).contains(&error.position), "{}", error);
        }
    }
}

#[test]
fn an_error_names_its_position_in_characters_and_its_cause() {
    for (text, position, cause) in [
        ("", 1, "at its end: expected the name of a header"),
        ("größe = ", 9, "at its end: expected text"),
        ("colour = \"red\"", 10, "near `\"red\"`: expected text in single quotes"),
        ("a = 'open", 5, "closing single quote"),
        ("x-test = 1", 2, "needs double quotes"),
        ("a = 1 && b = 2", 7, "write AND or OR"),
        ("a = 12abc", 5, "not a number"),
        ("a = 1e999", 5, "not a number"),
        ("a = NULL", 5, "write IS NULL"),
        ("a IN ()", 7, "expected text"),
        ("a IN (1 2)", 9, "a comma"),
        ("a BETWEEN 1 OR 2", 13, "upper bound"),
        ("a LIKE 'b!' ESCAPE '!'", 8, "ends with its escape"),
        ("a LIKE 'b' ESCAPE ''", 19, "one character"),
        ("(a = 1", 7, "closing parenthesis"),
        ("a = 1 b = 2", 7, "AND, OR or the end"),
        ("a", 2, "expected a comparison"),
    ] {
        let error = Filter::parse(text).expect_err(text);
        assert_eq!(error.position, position, "{text}: {error}");
        assert!(error.to_string().contains(cause), "{text}: {error}");
    }
}

#[test]
fn the_largest_filters_work_and_larger_ones_are_refused() {
    let longest = "x".repeat(pattern::BYTES_MAX - 1);
    let filter = parsed(&format!("a MATCHES'{longest}'"));
    assert!(filter.matches_headers(|_| Some(longest.as_bytes())));
    assert!(!filter.matches_headers(|_| Some(&longest.as_bytes()[1..])));
    let error = Filter::parse(&format!("a MATCHES'{longest}ü'")).expect_err("too long");
    assert!(error.to_string().contains("4096 bytes"), "{error}");

    let negated = |times: usize| format!("{}a IS NOT NULL", "NOT ".repeat(times));
    assert!(parsed(&negated(200)).matches_headers(|_| Some(&b""[..])));
    let error = Filter::parse(&negated(201)).expect_err("too many");
    assert!(error.to_string().contains("at most 200"), "{error}");
    Filter::parse(&"(".repeat(TOKENS_MAX)).expect_err("never closed");

    for (text, cause) in [
        (format!("a = '{}'", "x".repeat(BYTES_MAX)), "32768 bytes"),
        (format!("a IN (1{})", ",1".repeat(998)), "at most 2000"),
        (["a LIKE 'b'"; 101].join(" OR "), "100 patterns"),
    ] {
        let error = Filter::parse(&text).expect_err(cause);
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn a_filter_that_older_brokers_cannot_parse_has_a_higher_feature_level() {
    let list = |values: usize| format!("text IN (1{})", ",1".repeat(values - 1));
    let long = |bytes: usize| format!("a='{}'", "x".repeat(bytes - 4));
    for text in [list(98), long(4_096)] {
        assert_eq!(parsed(&text).feature_level(), 14);
    }
    for text in [&*list(99), &list(998), &long(4_097), "$key = 'k'", "a = TEXT(b)"] {
        assert_eq!(parsed(text).feature_level(), 17);
    }
}

/// The values are those that RocketMQ 5.5.0's own evaluator gives.
#[test]
fn rocketmqs_expressions_keep_their_values() {
    let headers = "a=12 b=12 c=9 f=12.0 t=abc yes=True e= $d=1 like=x subject=s";
    let headers: BTreeMap<_, _> =
        headers.split(' ').filter_map(|one| one.split_once('=')).collect();
    let passes = |text: &str| {
        let filter = parsed(&translate(text, |_| None).expect("short"));
        filter.matches_headers(|name| headers.get(name).map(|value| value.as_bytes()))
    };
    let holding = "1=1; 1<>2; 'a'='a'; 1='1'; 1=1.0; 2>1; 10 < a; a > 6L; a = b; a >= f; a > c; a <> c; n = m; a <> n; 'x' <> n;
        yes = TRUE; t = FALSE; t <> TRUE; e NOT CONTAINS 'x'; t ENDSWITH 'bc'; a BETWEEN c AND b; 10 BETWEEN c AND a;
        a NOT BETWEEN 1 AND 5; a > - 5; a > +5; a > -(5); (a) = (12); a > 1.; a > .5; $d = 1; like = 'x'; a = 12 /* x */;
        a = 12AND c = 9";
    let failing = "1=2; FALSE; a = f; a = n; 'x' = n; n CONTAINS 'x'; n NOT STARTSWITH 'x'; t CONTAINS ''; n = 1 AND FALSE";
    let unknown = "n = a; n <> a; a > n; n <> 'x'; n = FALSE; n NOT IN ('x'); n NOT BETWEEN 1 AND 5; n = 1 AND TRUE; FALSE OR n = 1";
    for (all, expected) in
        [(holding, (true, false)), (failing, (false, true)), (unknown, (false, false))]
    {
        for text in all.split(';') {
            assert_eq!((passes(text), passes(&format!("NOT ({text})"))), expected, "{text}");
        }
    }
}

#[test]
fn a_translation_keeps_what_both_languages_have_and_repairs_nothing() {
    let translated = |text| translate(text, |_| None).expect("short");
    let same = "(a>-1e-3 and  \"x-$\" in ('--', '/*')) OR b NOT LIKE 'c!%' ESCAPE '!' OR c = true OR d CONTAINS 'L' OR NOT e IN (1)";
    assert_eq!(translated(same), same);
    assert_eq!(translated("-- why\nSubject = 'x'"), "\"Subject\" = 'x'");
    for text in [
        "a",
        "a >",
        "a = \"b\"",
        "a = 'x",
        "a = 1 b",
        "a = 1 /*",
        "a NOT = b",
        "-a < 0",
        "a.b = 1",
        "TRUE NOT",
    ] {
        Filter::parse(&translated(text)).expect_err(text);
    }
}

#[test]
fn the_examples_of_the_manual_hold() {
    let blocks = PAGE.split("```sql\n").skip(1).filter_map(|rest| rest.split_once("```"));
    let filters: Vec<Filter> = blocks.flat_map(|(block, _)| block.lines()).map(parsed).collect();
    assert!(!filters.is_empty());

    let mut rows = 0;
    for line in PAGE.lines() {
        let cells: Vec<&str> = line.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        let ["", text, headers, result @ ("true" | "false" | "unknown"), ""] = cells[..] else {
            continue;
        };
        let headers: BTreeMap<&str, &str> =
            headers.split(' ').filter_map(|header| header.split_once('=')).collect();
        assert_eq!(truth(text, &headers), result.parse::<bool>().ok(), "{line}");
        rows += 1;
    }
    assert!(rows > 20, "{rows}");

    let error = Filter::parse("colour = red").expect_err("no quotes").to_string();
    assert!(PAGE.contains(&error), "{error}");
}

fn stored(format: PayloadFormat, count: u32, payload: Bytes) -> StoredBatch {
    let (format, uncompressed_size) = (format.into(), payload.len() as u32);
    let header = EntryHeader { count, format, uncompressed_size, ..EntryHeader::default() };
    StoredBatch { base_offset: Offset(0), header, payload }
}

fn native(subjects: &[&str]) -> Vec<u8> {
    let record = |subject: &&str| {
        let headers = [(SUBJECT_HEADER.to_owned(), (*subject).to_owned())].into();
        let later = v1::Header { name: SUBJECT_HEADER.to_owned(), value: "paid".into() };
        v1::Record { headers, more_headers: vec![later], ..v1::Record::default() }
    };
    RecordBatch { records: subjects.iter().map(record).collect() }.encode_to_vec()
}

#[test]
fn every_format_is_filtered_alike_and_what_cannot_be_decoded_passes() {
    let filter = parsed("subject IN ('paid', '')");
    let wanted = |batch: StoredBatch| {
        let all = filter.wanted(&batch);
        let (converted, _) = as_native(vec![batch], PayloadFormat::Native, Offset(0), 1, || ());
        assert_eq!(filter.wanted(&converted[0]), all, "after conversion");
        all
    };

    // The third record has one byte, which is not a field.
    let payload = [native(&["sent", "paid"]), vec![0x0a, 1, 0xff], native(&["sent"])].concat();
    let batch = stored(PayloadFormat::Native, 4, payload.into());
    assert_eq!(wanted(batch), [false, true, true, false]);
    assert_eq!(wanted(stored(PayloadFormat::Native, 2, "junk".into())), [true; 2]);

    let said = |subject: Option<&'static str>| Said {
        headers: vec![(SUBJECT_HEADER.to_owned(), subject.map(Bytes::from))],
        ..Said::default()
    };
    let all = [said(Some("sent")), said(Some("paid")), said(None), Said::default()];
    let batch = stored(PayloadFormat::KafkaV2, 4, produced(&all, Compression::Zstd, None));
    assert_eq!(wanted(batch), [false, true, true, false]);

    let head = |subject: &str| MessageMetadata {
        properties: vec![Property { key: SUBJECT_HEADER.to_owned(), value: subject.to_owned() }],
        ..MessageMetadata::default()
    };
    let heads = [(head("sent"), false), (head("paid"), true), (encrypted(head("sent")), true)];
    for (head, passes) in heads {
        let payload = pulsar::accept(framed(&head, b"v")).expect("valid").batch.payload;
        assert_eq!(wanted(stored(PayloadFormat::Pulsar, 1, payload)), [passes]);
    }
}

#[test]
fn testing_a_record_allocates_nothing() {
    let filter = parsed("subject > 1.5 OR subject LIKE '%x_' OR subject MATCHES '#.eu.*'");
    let batch = stored(PayloadFormat::Native, 1, native(&["order.eu.paid"]).into());
    let mut records = batch.records().expect("valid");
    let record = records.read().expect("one").expect("valid");
    let counted = allocation_counter::measure(|| assert!(filter.matches(&record)));
    assert_eq!(counted.count_total, 0);
}
