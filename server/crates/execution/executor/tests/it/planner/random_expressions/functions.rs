//! Checks that row expressions have every deterministic function of the planner, and that a function which the planner
//! runs as its own kernel returns the same type and values on both paths.

use datafusion::logical_expr::Volatility;
use kalam_model::TableDef;
use kalam_sql::ColumnScope;
use serde_json::Value as Json;

use super::{Fixture, assert_no_mismatches, evaluated, fixture};

/// The prefixes of the functions that take or return a list, a map or a struct. A row has no such values.
const NESTED_PREFIXES: [&str; 5] = ["array", "list_", "map", "union_", "make_list"];

/// The other deterministic functions that row expressions lack, grouped by the reason.
const PLANNER_ONLY: [&str; 5] = [
    // They also take or return a list, a map or a struct.
    "cardinality element_at empty flatten generate_series get_field make_array named_struct range row \
     string_to_list struct",
    // They name Arrow's types and metadata, which rows do not have.
    "arrow_cast arrow_field arrow_metadata arrow_try_cast arrow_typeof cast_to_type try_cast_to_type with_metadata",
    // The planner's rewrites insert them, and users do not call them.
    "json_array_to_list json_array_to_text_list json_sort_key series_values vector_argument",
    // A timestamp of a row has no nanoseconds.
    "to_timestamp_nanos",
    // Its result type depends on the value that it only tests. CASE does the same.
    "nvl2",
];

/// Calls of the functions and operators that have a kernel, and of some others. `#` stands for each numeric column, and `@` for each date or
/// timestamp column.
const CALLS: &str = "asinh(#); atan(#); cbrt(#); cosh(#); ln(abs(# / 2) + 1); sinh(#); tanh(#); radians(#); signum(#); sqrt(abs(# / 2)); pi() + d; \
    power(#, 2); # ^ 3; atan2(#, f); isnan(#); iszero(#); nanvl(#, f); gcd(s, i); lcm(s, i); factorial(abs(s % 20)); \
    round(#); round(#, 1); round(# / 4, -1); round(n, s % 3); trunc(#); trunc(#, 1); trunc(#, -1); ceil(#); floor(#); \
    round(sqrt(6.25)); CAST(sqrt(6.25) AS INT); s & i; i | l; s << s; i >> s; \
    starts_with(x, y); contains(x, y); levenshtein(x, y); concat(x, #, @, ti); concat_ws(y, x, #, b, @); \
    x ~ 'a.?'; x ~* '^a'; x !~ 'b'; x !~* 'B'; x SIMILAR TO 'a_'; regexp_like(x, 'É', 'i'); \
    regexp_replace(x, '(.)', '\\1\\1', 'g'); regexp_replace(x, '[aé]', y); regexp_count(x, '.', 2); regexp_instr(x, '.', 1, 2); \
    date_trunc('week', @); date_bin(INTERVAL '5 hours', @); timezone('Asia/Tokyo', @); @ AT TIME ZONE 'America/St_Johns'; \
    to_char(@, 'Day DD Mon YYYY HH12:MI:SS.US TZ'); to_char(@, '%Y-%m-%d %H:%M'); to_char(ti, 'HH24:MI'); to_char(#, 'S999D99'); \
    to_local_time(dt); to_unixtime(@); from_unixtime(s); to_timestamp_seconds(s); to_timestamp_millis(s); to_timestamp_micros(i); \
    to_date(ts); to_timestamp(n); to_timestamp(s); to_timestamp(ts); to_time(ts); \
    extract(year FROM @) / 2; extract(isoyear FROM @); extract(quarter FROM @); extract(month FROM @); extract(week FROM @); \
    extract(day FROM @); extract(doy FROM @); extract(dow FROM @); extract(isodow FROM @); extract(hour FROM @); \
    extract(minute FROM ti); extract(second FROM @); extract(milliseconds FROM ti); extract(microseconds FROM @); \
    extract(epoch FROM @); extract(epoch FROM ti); extract(day FROM dt - ts); extract(hour FROM ts - dt); \
    extract(epoch FROM ts - dt); extract(epoch FROM age(ts, da)); extract(second FROM age(ts, dt)); \
    ts + s * INTERVAL '1 hour'; da - make_interval(days => s); ti + INTERVAL '5 hours'; ts - dt > INTERVAL '1 day'";

/// Returns [`CALLS`] with columns in place of `#` and `@`.
fn calls() -> Vec<String> {
    let expand = |call: &str, mark: &str, columns: &[&str]| -> Vec<String> {
        let columns = &columns[..if call.contains(mark) {
            columns.len()
        } else {
            1
        }];
        columns
            .iter()
            .map(|column| call.replace(mark, column))
            .collect()
    };
    CALLS
        .split("; ")
        .flat_map(|call| expand(call, "#", &["s", "f", "d", "n"]))
        .flat_map(|call| expand(&call, "@", &["ts", "dt", "da"]))
        .collect()
}

/// Returns whether a row expression can call the function with some arguments.
fn is_row_function(name: &str, table: &TableDef) -> bool {
    let compiles = |argument: &str, count: usize| {
        let call = format!("\"{name}\"({})", vec![argument; count].join(", "));
        let ast = kalam_sql::parse_expr(&call).unwrap();
        kalam_sql::compile(&ast, &ColumnScope::Table { table, alias: None }).is_ok()
    };
    let arguments = ["NULL", "d", "CAST(x AS EMBEDDING(2))"];
    arguments
        .iter()
        .any(|argument| (0..=6).any(|count| compiles(argument, count)))
}

#[tokio::test]
async fn row_expressions_have_every_deterministic_function_of_the_planner() {
    let Fixture { table, .. } = fixture().await;
    let mut listed: Vec<_> = PLANNER_ONLY
        .iter()
        .flat_map(|names| names.split(' '))
        .collect();
    let mut missing = Vec::new();
    let functions = kalam_planner_rules::scalar_functions();
    for function in &functions {
        let aliases = function.aliases().iter().map(String::as_str);
        missing.extend(aliases.chain([function.name()]).filter(|name| {
            function.signature().volatility == Volatility::Immutable
                && !NESTED_PREFIXES
                    .iter()
                    .any(|prefix| name.starts_with(prefix))
                && !is_row_function(name, &table)
        }));
    }
    listed.sort_unstable();
    missing.sort_unstable();
    missing.dedup();
    assert_eq!(
        missing, listed,
        "add a new function to kalam_sql::functions"
    );
}

#[test]
fn every_function_with_a_kernel_is_compared() {
    for function in kalam_sql::functions::all().filter(|function| function.has_kernel()) {
        let name = function.name().replace("date_part", "extract");
        assert!(CALLS.contains(&format!("{name}(")), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kernels_return_the_same_as_row_expressions() {
    const CALLS_PER_QUERY: usize = 16;
    let Fixture {
        db,
        root,
        table,
        rows,
    } = fixture().await;
    let mut mismatches = Vec::new();
    for calls in calls().chunks(CALLS_PER_QUERY) {
        let items = calls
            .iter()
            .enumerate()
            .map(|(index, call)| format!("{call} AS c{index}"));
        let sql = format!(
            "SELECT {} FROM p.t ORDER BY id",
            Vec::from_iter(items).join(", ")
        );
        let reply = match db.try_run(&root, &sql, &[]).await {
            Ok(reply) => reply,
            Err(error) => {
                mismatches.push(format!("{sql}\n  {}", error.message));
                continue;
            }
        };
        let planned: Vec<Vec<Json>> = serde_json::from_str(&reply.rows).unwrap();
        for (index, call) in calls.iter().enumerate() {
            let Some(Ok(own)) = evaluated(call, &table, &rows) else {
                mismatches.push(format!("{call} fails in a row expression"));
                continue;
            };
            let (ast, scope) = (
                kalam_sql::parse_expr(call).unwrap(),
                ColumnScope::Table {
                    table: &table,
                    alias: None,
                },
            );
            let own_type =
                serde_json::to_value(kalam_sql::compile(&ast, &scope).unwrap().output_type())
                    .unwrap();
            let values = own.iter().zip(planned.iter().map(|row| &row[index]));
            let mut results = values.chain([(&own_type, &reply.types[index])]);
            if let Some((own, planned)) = results.find(|(own, planned)| own != planned) {
                mismatches.push(format!("{call}: own {own}, DataFusion {planned}"));
            }
        }
    }
    assert_no_mismatches(&mismatches);
}
