//! Generates two tables and random statements for them. The tables have a column of each type and few distinct values,
//! so that ties are common and filters match.

mod nested;

use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::Value as Json;

/// A column's name, its type, the values that rows use, and extra values for filters. Values are JSON.
type Column = (&'static str, &'static str, &'static str, &'static str);

const COLUMNS: [Column; 13] = [
    ("id", "BIGINT", "[0, 1, 2, 7, 50, 119]", r#"["3", -1, 2.5]"#),
    (
        "room",
        "INT NOT NULL",
        "[0, 1, 2, 7]",
        r#"["1", 3, 5000000000]"#,
    ),
    (
        "n",
        "INT",
        "[-2147483648, -1, 0, 1, 2, 2147483647]",
        "[1.0, 0.5, -5000000000]",
    ),
    ("small", "SMALLINT", "[-3, 0, 1, 255]", "[70000, 256]"),
    (
        "body",
        "TEXT",
        r#"["", "a", "ab", "a b", "b", "B", "é", "a%", "\"q\""]"#,
        r#"["aa", "z"]"#,
    ),
    ("done", "BOOLEAN", "[true, false]", "[true]"),
    ("ratio", "DOUBLE", "[-1.5, 0, 0.1, 2, 1e300]", "[-0.0, 1]"),
    ("single", "REAL", "[-1.5, 0, 0.1, 2]", "[0.25]"),
    (
        "price",
        "DECIMAL(8,2)",
        "[-0.01, 0, 1.5, 2, 999999.99]",
        r#"[1.505, "1.50", 10000000]"#,
    ),
    (
        "sent",
        "TIMESTAMP",
        r#"["1969-12-31T23:59:59", "2020-01-01T00:00:00", "2020-01-01T00:00:00.000001", "2200-01-01T12:00:00"]"#,
        r#"["2020-01-01"]"#,
    ),
    (
        "utc",
        "DATETIME",
        r#"["2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z"]"#,
        r#"["2020-01-01T01:00:00+01:00"]"#,
    ),
    (
        "due",
        "DATE",
        r#"["1969-12-31", "2020-01-01", "2200-01-01"]"#,
        r#"["2020-01-02"]"#,
    ),
    (
        "uid",
        "UUID",
        r#"["0190163d-8694-739b-aea5-966c26f8ad90", "ffffffff-ffff-ffff-ffff-ffffffffffff"]"#,
        r#"["0190163D-8694-739B-AEA5-966C26F8AD90"]"#,
    ),
];

/// Expression templates, in which `#` is replaced by the table name.
const VALUES: [&str; 16] = [
    "#.room + 1",
    "#.id % 3",
    "#.small * 2",
    "#.ratio / 2",
    "lower(#.body)",
    "length(#.body)",
    "coalesce(#.n, #.room)",
    "#.body || '!'",
    "#.n IS NULL",
    "NOT #.done",
    "CASE WHEN #.done THEN #.room END",
    "greatest(#.id, #.n)",
    "#.price * 2",
    "CAST(#.room AS TEXT)",
    "nullif(#.room, 1)",
    "#.sent + INTERVAL '1 day'",
];

const CONDITIONS: [&str; 13] = [
    "#.done",
    "NOT #.done",
    "#.done IS NOT TRUE",
    "#.done IS FALSE",
    "#.sent < NOW() - INTERVAL '1 hour'",
    "#.sent >= CURRENT_DATE",
    "#.utc > DATE '2020-01-01'",
    "#.body <> CURRENT_USER()",
    "#.body = lower('AB')",
    "#.id % 2 = 0",
    "#.n < #.room",
    "#._seq > 0",
    "#.body ILIKE 'b%'",
];

/// Expressions that fail for some or all rows. Each engine may skip different rows because of a LIMIT or another
/// condition.
const FAILING: [&str; 6] = [
    "10 / t.room",
    "t.n + t.n",
    "1 / 0",
    "t.missing",
    "CAST(t.body AS INT) + 1",
    "t.done + 1",
];

/// A generated statement with its parameters.
#[derive(Debug)]
pub struct Query {
    pub sql: String,
    pub params: Vec<Json>,
    /// Whether the row order is guaranteed.
    pub has_order: bool,
}

/// A seeded generator of tables, indexes, writes and queries.
pub struct Generator {
    random: TestRng,
    params: Vec<Json>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self {
            random: TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_le_bytes().repeat(4)),
            params: Vec::new(),
        }
    }

    pub fn tables(&mut self) -> String {
        let columns = COLUMNS
            .map(|(name, data_type, ..)| format!("{name} {data_type}"))
            .join(", ");
        let key = self.pick(&["id", "room, id"]);
        format!(
            "CREATE USER TABLE t ({columns}, PRIMARY KEY ({key})); CREATE USER TABLE u ({columns}, PRIMARY KEY (id))"
        )
    }

    pub fn index(&mut self, table: &str) -> String {
        let mut names = Vec::new();
        for _ in 0..=self.below(3) {
            let name = self.column().0;
            names.extend((!names.contains(&name)).then_some(name));
        }
        let columns = Vec::from_iter(
            names
                .iter()
                .map(|name| format!("{name}{}", self.pick(&["", "", " DESC"]))),
        );
        let include = match names.len() {
            1 => format!("INCLUDE ({})", COLUMNS.map(|column| column.0).join(", ")),
            2 => String::new(),
            _ => "INCLUDE (room, body, n)".to_owned(),
        };
        let name = format!("{table}_{}", columns.join("_").replace(' ', "_"));
        format!(
            "CREATE INDEX IF NOT EXISTS {name} ON {table} ({}) {include}",
            columns.join(", ")
        )
    }

    pub fn insert(&mut self, table: &str, rows: usize) -> Query {
        let row = |_| {
            let id = self.below(if table == "t" { 200 } else { 9 });
            format!(
                "({id}, {})",
                Vec::from_iter(COLUMNS[1..].iter().map(|column| self.stored(*column))).join(", ")
            )
        };
        let sql = format!(
            "INSERT INTO {table} VALUES {} ON CONFLICT DO NOTHING",
            Vec::from_iter((0..rows).map(row)).join(", ")
        );
        self.finish(sql, true)
    }

    pub fn write(&mut self) -> Query {
        let column = self.pick(&COLUMNS[2..]);
        let statement = match self.below(4) {
            0 => return self.insert("t", 8),
            1 => "DELETE FROM t".to_owned(),
            _ => format!("UPDATE t SET {} = {}", column.0, self.stored(column)),
        };
        let sql = format!(
            "{statement} WHERE {} AND id % 7 = {} RETURNING id",
            self.condition("t"),
            self.below(7)
        );
        self.finish(sql, true)
    }

    pub fn query(&mut self) -> Query {
        let (sql, has_order) = match self.below(36) {
            0 if self.below(2) == 0 => (format!("SELECT {} FROM t", self.pick(&FAILING)), true),
            0 => (
                format!("SELECT id FROM t WHERE {} > 1", self.pick(&FAILING)),
                true,
            ),
            1..4 => (
                format!(
                    "SELECT {} FROM t{}",
                    self.list(2, ", ", Self::aggregate),
                    self.filter(&["t"])
                ),
                true,
            ),
            4..7 => self.join_by_key(),
            7..9 => (self.other_join(), false),
            9..13 => (self.conditions_on_one_column(), false),
            13..25 => self.nested(),
            _ => self.one_table(),
        };
        self.finish(sql, has_order)
    }

    fn one_table(&mut self) -> (String, bool) {
        let projection = if self.below(5) == 0 {
            "*".to_owned()
        } else {
            self.projection("t")
        };
        let (filter, order, limit) = (self.filter(&["t"]), self.order(&["t"]), self.limit());
        let (order, limit, has_order) = match self.below(8) {
            0 => (String::new(), String::new(), true),
            1 => (String::new(), limit, true),
            2 => (order, String::new(), false),
            3 => (order + ", t._seq", String::new(), true),
            _ => (order, limit, true),
        };
        (
            format!("SELECT {projection} FROM t{filter}{order}{limit}"),
            has_order,
        )
    }

    /// Generates several conditions on one column. The planner merges them, and must not confuse NULL with FALSE.
    fn conditions_on_one_column(&mut self) -> String {
        let column = self.pick(&COLUMNS[1..6]);
        let condition = self.combination("t", column, 3);
        match self.below(3) {
            0 => format!("SELECT id, {condition} AS holds FROM t"),
            1 => format!("SELECT id FROM t WHERE {condition} IS NULL"),
            _ => format!("SELECT id FROM t WHERE {condition}"),
        }
    }

    /// Generates a parenthesized combination of membership tests on one column, up to `depth` levels deep.
    fn combination(&mut self, table: &str, column: Column, depth: usize) -> String {
        if depth == 0 {
            return self.membership(table, column);
        }
        let [left, right] = [(); 2].map(|()| {
            let depth = self.below(depth);
            self.combination(table, column, depth)
        });
        match self.below(10) {
            0 => format!("(NOT ({left} AND {right}))"),
            1 => format!("(NOT ({left} OR {right}))"),
            2 => format!("(({left} OR {right}) = false)"),
            3 => format!("(CASE WHEN {left} THEN {right} ELSE false END)"),
            4..7 => format!("({left} OR {right})"),
            _ => format!("({left} AND {right})"),
        }
    }

    fn membership(&mut self, table: &str, column: Column) -> String {
        let name = format!("{table}.{}", column.0);
        let value = |own: &mut Self| {
            let value = match own.below(5) {
                0 => Json::Null,
                _ => own.one_of(column.2),
            };
            own.literal_or_param(value)
        };
        match self.below(8) {
            0 => format!("({name} = {})", value(self)),
            1 => format!("({} <> {name})", value(self)),
            2 => format!("({name} = {} OR {} = {name})", value(self), value(self)),
            3..6 => format!("({name} IN ({}))", self.list(5, ", ", value)),
            _ => format!("({name} NOT IN ({}))", self.list(5, ", ", value)),
        }
    }

    fn join_by_key(&mut self) -> (String, bool) {
        let (kind, column, other) = (
            self.pick(&["JOIN", "LEFT JOIN"]),
            self.pick(&COLUMNS[..4]).0,
            self.value("u"),
        );
        let more = if self.below(4) == 0 {
            format!(" AND {}", self.condition("u"))
        } else {
            String::new()
        };
        let sql = format!(
            "SELECT {}, {other} AS other FROM t {kind} u ON u.id = t.{column}{more}{}",
            self.projection("t"),
            self.filter(&["t", "t", "u"])
        );
        if self.below(3) == 0 {
            (sql, false)
        } else {
            (sql + &self.order(&["t", "t", "u"]) + &self.limit(), true)
        }
    }

    /// Generates a join in which each row of a small table matches many rows of a large table.
    fn other_join(&mut self) -> String {
        let column = self.column().0;
        let (kind, not) = (
            self.pick(&["", "LEFT", "RIGHT", "FULL"]),
            self.pick(&["", "NOT"]),
        );
        match self.below(6) {
            0 => format!(
                "SELECT id FROM t WHERE {column} {not} IN (SELECT {column} FROM u{})",
                self.filter(&["u"])
            ),
            1 => format!(
                "SELECT id FROM u WHERE {not} EXISTS (SELECT 1 FROM t WHERE t.{column} = u.{column} AND {})",
                self.condition("t")
            ),
            2 => format!(
                "SELECT t.id, u.id AS other FROM u JOIN (SELECT * FROM t ORDER BY id, room LIMIT 30) t USING ({column})"
            ),
            3 => format!(
                "SELECT t.id, v.id AS other FROM t {kind} JOIN t v ON v.id = t.small JOIN u ON u.{column} = v.{column}{}",
                self.filter(&["u"])
            ),
            _ => format!(
                "SELECT t.id, u.id AS other FROM u {kind} JOIN t ON t.{column} = u.{column}{}",
                self.filter(&["t", "u"])
            ),
        }
    }

    fn projection(&mut self, table: &str) -> String {
        let (value, alias) = (self.value(table), self.pick(&["", "", " AS shown"]));
        format!(
            "{value}{alias}, {table}.id{}",
            self.pick(&["", "", " AS number", ", 'x' AS constant", ", 1"])
        )
    }

    fn aggregate(&mut self) -> String {
        match self.pick(&["*", "count", "min", "max", "sum"]) {
            "*" => "count(*)".to_owned(),
            "sum" => format!(
                "sum({})",
                self.pick(&["id", "n", "small", "price", "length(body)"])
            ),
            name => format!("{name}({})", self.value("t")),
        }
    }

    fn value(&mut self, table: &str) -> String {
        if self.below(5) == 0 {
            self.pick(&VALUES).replace('#', table)
        } else {
            format!("{table}.{}", self.column().0)
        }
    }

    fn order(&mut self, tables: &[&str]) -> String {
        let terms = self.list(3, ", ", |own| {
            let table = own.pick(tables);
            let value = if own.below(8) == 0 {
                own.pick(&["1", "2", "t._seq"]).to_owned()
            } else {
                own.value(table)
            };
            value
                + own.pick(&["", " DESC"])
                + own.pick(&["", "", "", "", " NULLS FIRST", " NULLS LAST"])
        });
        format!(" ORDER BY {terms}")
    }

    fn limit(&mut self) -> String {
        let rows = self.pick(&[0, 1, 2, 3, 5, 10, 30, 500]);
        format!(
            " LIMIT {}{}",
            self.literal_or_param(rows.into()),
            self.pick(&["", "", "", " OFFSET 1", " OFFSET 7"])
        )
    }

    fn filter(&mut self, tables: &[&str]) -> String {
        if self.below(5) == 0 {
            return String::new();
        }
        let conditions = self.list(3, " AND ", |own| {
            let table = own.pick(tables);
            own.condition(table)
        });
        format!(" WHERE {conditions}")
    }

    fn condition(&mut self, table: &str) -> String {
        let column = self.column();
        let (name, not) = (
            format!("{table}.{}", column.0),
            self.pick(&["", "", "NOT "]),
        );
        let operator = self.pick(&["<", "<=", ">", ">=", "<>"]);
        match self.below(15) {
            0 => format!("{name} IS {not}NULL"),
            1 => format!(
                "{name} {not}IN ({})",
                self.list(5, ", ", |own| own.constant(column))
            ),
            2 => format!(
                "{name} {not}BETWEEN {} AND {}",
                self.constant(column),
                self.constant(column)
            ),
            3 => format!(
                "{not}({} OR {})",
                self.condition(table),
                self.condition(table)
            ),
            4 => self.pick(&CONDITIONS).replace('#', table),
            5 => {
                let pattern = self.pick(&["a%", "a_", "%b", "a\\%", "é%", "ab"]);
                format!(
                    "{table}.body {not}LIKE {}",
                    self.literal_or_param(pattern.into())
                )
            }
            6 => format!("{} {operator} {name}", self.constant(column)),
            7..10 => format!("{name} {operator} {}", self.constant(column)),
            10 => self.combination(table, column, 1),
            _ => format!("{name} = {}", self.constant(column)),
        }
    }

    fn constant(&mut self, (_, _, stored, further): Column) -> String {
        let value = match self.below(30) {
            0 => Json::Null,
            1..6 => self.one_of(further),
            _ => self.one_of(stored),
        };
        self.literal_or_param(value)
    }

    fn stored(&mut self, (_, data_type, stored, _): Column) -> String {
        let is_null = !data_type.ends_with("NOT NULL") && self.below(6) == 0;
        literal(&if is_null {
            Json::Null
        } else {
            self.one_of(stored)
        })
    }

    /// Renders `value` as a literal or as a parameter. [`finish`](Self::finish) numbers the parameters.
    fn literal_or_param(&mut self, value: Json) -> String {
        if self.below(2) == 0 {
            return literal(&value);
        }
        self.params.push(value);
        format!("<${}>", self.params.len() - 1)
    }

    fn finish(&mut self, mut sql: String, has_order: bool) -> Query {
        let mut params = Vec::new();
        for (index, value) in std::mem::take(&mut self.params).into_iter().enumerate() {
            let mark = format!("<${index}>");
            if sql.contains(&mark) {
                params.push(value);
                sql = sql.replace(&mark, &format!("${}", params.len()));
            }
        }
        Query {
            sql,
            params,
            has_order,
        }
    }

    /// Picks a column, favouring the first ones so that filters, sort orders and indexes often share a column.
    fn column(&mut self) -> Column {
        let among = self.pick(&[3, 6, COLUMNS.len()]);
        self.pick(&COLUMNS[..among])
    }

    /// Generates a list, favouring short ones.
    fn list(
        &mut self,
        count_max: usize,
        separator: &str,
        item: impl Fn(&mut Self) -> String,
    ) -> String {
        let count = 1 + self.below(count_max).min(self.below(count_max + 1));
        Vec::from_iter((0..count).map(|_| item(self))).join(separator)
    }

    fn one_of(&mut self, values: &str) -> Json {
        self.pick(&serde_json::from_str::<Vec<Json>>(values).unwrap())
    }

    fn pick<T: Clone>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())].clone()
    }

    fn below(&mut self, end: usize) -> usize {
        self.random.next_u32() as usize % end
    }
}

fn literal(value: &Json) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), |text| format!("'{text}'"))
}
