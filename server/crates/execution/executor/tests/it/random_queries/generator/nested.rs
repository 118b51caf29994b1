//! Generates queries with groups, subqueries and joins that match several rows.

use super::{COLUMNS, Generator};

impl Generator {
    /// Returns a query, and whether its row order is guaranteed.
    pub(super) fn nested(&mut self) -> (String, bool) {
        match self.below(19) {
            0..2 => (self.grouped(), false),
            2 => self.distinct(),
            3..6 => {
                let (value, filter) = (self.subquery(), self.filter(&["u"]));
                let limit = self.limit();
                let sql =
                    format!("SELECT id, {value} AS inner_value FROM u{filter} ORDER BY id{limit}");
                (sql, true)
            }
            6..8 => {
                let (not, test) = (self.pick(&["", "", "NOT "]), self.subquery_condition());
                (
                    format!("SELECT id FROM u WHERE id < 7 AND {not}{test}"),
                    false,
                )
            }
            8..10 => self.join_by_range(),
            10..12 => self.derived_table(),
            12..14 => self.merged_table(),
            14 => self.union(),
            15 => (self.mixed_union(), false),
            16 => (self.inline_value(), false),
            _ => (self.inline_source(), false),
        }
    }

    fn grouped(&mut self) -> String {
        let (key, term) = (self.value("t"), self.pick(&["1", "grouped"]));
        let (aggregate, filter) = (self.any_aggregate(), self.filter(&["t"]));
        let having = self.pick(&[
            "",
            "",
            " HAVING count(*) > 3",
            " HAVING max(t.n) IS NULL OR sum(t.small) > 0",
            " HAVING sum(t.id) / count(*) > 99",
        ]);
        format!(
            "SELECT {key} AS grouped, {aggregate} AS result FROM t{filter} GROUP BY {term}{having}"
        )
    }

    fn any_aggregate(&mut self) -> String {
        match self.below(13) {
            10 => format!("array_agg({} ORDER BY t.id, t.room)", self.value("t")),
            11 => format!(
                "{}(t.id, {} ORDER BY t.id, t.room)",
                self.pick(&["json_object_agg", "jsonb_object_agg"]),
                self.value("t")
            ),
            12 => format!(
                "{}({})",
                self.pick(&["avg", "sum", "max"]),
                self.pick(&["t.price", "t.small * 1.5"])
            ),
            6 => format!(
                "{}(t.{})",
                self.pick(&["avg", "sum"]),
                self.pick(&["small", "n", "id"])
            ),
            7 => format!(
                "{}({})",
                self.pick(&["bool_and", "bool_or"]),
                self.condition("t")
            ),
            8 => "string_agg(t.body, ',' ORDER BY t.id DESC, t.room)".to_owned(),
            9 => format!(
                "coalesce({}({} ORDER BY t.id, t.room), '[]')",
                self.pick(&["json_agg", "jsonb_agg"]),
                match self.below(4) {
                    0 => "t".to_owned(),
                    _ => self.value("t"),
                }
            ),
            0 => format!("count(DISTINCT {})", self.value("t")),
            1 => format!("count(*) FILTER (WHERE {})", self.condition("t")),
            2 => "coalesce(sum(t.small), 0) + count(t.n)".to_owned(),
            _ => self.aggregate(),
        }
    }

    fn distinct(&mut self) -> (String, bool) {
        let (value, filter) = (self.value("t"), self.filter(&["t"]));
        let sql = match self.below(2) {
            0 => format!("SELECT DISTINCT {value} AS shown, t.room FROM t{filter} ORDER BY 1, 2"),
            _ => format!(
                "SELECT DISTINCT ON ({value}) t.id, t.room FROM t{filter} ORDER BY {value}, t.id DESC, t.room"
            ),
        };
        (sql + &self.limit(), true)
    }

    /// Generates a condition that relates `t` to `u`. It often restricts the first key column of `t`.
    fn correlation(&mut self) -> String {
        let column = self.pick(&[COLUMNS[0], COLUMNS[1], COLUMNS[1]]).0;
        let related = match self.below(4) {
            0 => format!("t.{0} = u.{0}", self.column().0),
            _ => format!("t.{column} = u.{}", self.pick(&COLUMNS[..4]).0),
        };
        match self.below(4) {
            0 => format!("{related} AND {}", self.condition("t")),
            1 => format!("{related} AND t.id > u.id"),
            _ => related,
        }
    }

    /// Generates a subquery for one value of each row of `u`.
    fn subquery(&mut self) -> String {
        let related = self.correlation();
        match self.below(6) {
            0..2 => format!("(SELECT {} FROM t WHERE {related})", self.any_aggregate()),
            2..4 => format!(
                "(SELECT {} FROM t WHERE {related} ORDER BY t.id{}, t.room LIMIT 1)",
                self.value("t"),
                self.pick(&["", " DESC"])
            ),
            4 => format!(
                "(SELECT {} FROM t{})",
                self.aggregate(),
                self.filter(&["t"])
            ),
            _ => self.subquery_condition(),
        }
    }

    fn subquery_condition(&mut self) -> String {
        let (related, column) = (self.correlation(), self.column().0);
        match self.below(5) {
            0 => format!("EXISTS (SELECT 1 FROM t WHERE {related})"),
            1 => format!("(u.{column} IN (SELECT t.{column} FROM t WHERE {related}))"),
            2 => format!("(u.small < (SELECT count(*) FROM t WHERE {related}))"),
            3 => format!("(u.id = (SELECT min(room) FROM t{}))", self.filter(&["t"])),
            _ => format!(
                "(u.{} IN (SELECT t.{} FROM t WHERE t.id < 30 AND t.room < 2))",
                self.pick(&COLUMNS[..4]).0,
                self.pick(&COLUMNS[..4]).0
            ),
        }
    }

    fn join_by_range(&mut self) -> (String, bool) {
        let related = self.correlation();
        let from = self.pick(&["u JOIN t", "t JOIN u", "u LEFT JOIN t"]);
        let filter = self.filter(&["t", "u", "u"]);
        if self.below(2) == 0 {
            let sql = format!(
                "SELECT u.id, count(t.id), max(t.body) FROM {from} ON {related}{filter} GROUP BY u.id"
            );
            return (sql, false);
        }
        let order = self.pick(&["u.id", "u.id DESC", "u.room", "t.room DESC"]);
        let sql = format!(
            "SELECT u.id, t.id, t.room FROM {from} ON {related}{filter} ORDER BY {order}, t.id DESC, t.room, u.id"
        );
        (sql + &self.limit(), true)
    }

    /// Generates a query over a subquery without a limit, to whose tables the outer conditions apply.
    fn merged_table(&mut self) -> (String, bool) {
        let (value, inner, outer) = (self.value("t"), self.filter(&["t"]), self.filter(&["m"]));
        let join = self.pick(&["", "", " LEFT JOIN u ON u.id = t.room"]);
        let merged = format!("(SELECT t.*, {value} AS shown FROM t{join}{inner}) m");
        let sql = match self.below(4) {
            0 => format!(
                "SELECT id, room FROM {merged} WHERE shown IS NOT NULL ORDER BY shown, id, room"
            ),
            1 => format!("SELECT shown, count(*) FROM {merged}{outer} GROUP BY 1 ORDER BY 1"),
            2 => format!(
                "SELECT m.id, to_json(u) FROM (SELECT * FROM t{inner}) m LEFT JOIN u ON u.id = m.room{outer} ORDER BY m.id, m.room"
            ),
            _ => format!("SELECT id, shown FROM {merged}{outer} ORDER BY id DESC, room"),
        };
        (sql + &self.limit(), true)
    }

    fn union(&mut self) -> (String, bool) {
        let (column, first, second) = (self.column().0, self.filter(&["t"]), self.filter(&["u"]));
        let (quantifier, limit) = (self.pick(&["", " ALL"]), self.limit());
        let sql = format!(
            "SELECT t.{column} AS shown, room FROM t{first} UNION{quantifier} SELECT u.{column}, room FROM u{second} ORDER BY shown DESC, 2{limit}"
        );
        (sql, true)
    }

    /// Generates a UNION whose operands need a conversion.
    fn mixed_union(&mut self) -> String {
        let values: &[&str] = match self.below(2) {
            0 => &["id", "n", "small", "price", "ratio", "1", "2.50", "NULL"],
            _ => &["sent", "utc", "due", "NULL"],
        };
        let (first, second) = (self.pick(values), self.pick(values));
        format!(
            "SELECT {first} AS shown FROM t{} UNION{} SELECT {second} FROM u",
            self.filter(&["t"]),
            self.pick(&["", " ALL"])
        )
    }

    /// Generates a value without a declared type, which passes through a subquery.
    fn inline_value(&mut self) -> String {
        let array = format!("ARRAY[{}, NULL]", self.value("t"));
        let (inner, outer) = self.pick(&[
            ("NULL", "v"),
            ("small * 1.5", "v"),
            ("small * 1.5", "round(v / 4, 2)"),
            ("string_to_array(body, ' ')", "v[1]"),
            ("ARRAY[small, room]", "array_append(v, id)"),
            (&array, "v"),
            (&array, "cardinality(v)"),
        ]);
        format!(
            "SELECT id, {outer} AS shown FROM (SELECT id, {inner} AS v FROM t{}) s",
            self.filter(&["t"])
        )
    }

    /// Generates USING, VALUES, `generate_series` or column aliases.
    fn inline_source(&mut self) -> String {
        let (join, filter) = (self.pick(&["JOIN", "LEFT JOIN"]), self.filter(&["t"]));
        let source = match self.below(4) {
            0 => {
                let column = self.column().0;
                return format!(
                    "SELECT * FROM t {join} (SELECT id AS other, {column} FROM u) s USING ({column}){filter}"
                );
            }
            1 => format!("(VALUES (1), ({}))", self.pick(&["2", "2.0", "NULL"])),
            2 => format!(
                "generate_series({})",
                self.pick(&["0, 2", "7, 0, -3", "1, NULL"])
            ),
            _ => "(SELECT small + 1 FROM u)".to_owned(),
        };
        format!("SELECT t.id, k FROM t {join} {source} s (k) ON k = t.room{filter}")
    }

    fn derived_table(&mut self) -> (String, bool) {
        let (value, filter, limit) = (self.value("t"), self.filter(&["t"]), self.limit());
        let page = format!(
            "(SELECT id, room, {value} AS shown FROM t{filter} ORDER BY id DESC, room{limit})"
        );
        match self.below(4) {
            0 => (
                format!("SELECT * FROM {page} page WHERE room > 0 LIMIT 4"),
                true,
            ),
            1 => (
                format!("SELECT shown, count(*) FROM {page} page GROUP BY shown"),
                false,
            ),
            2 => (
                format!(
                    "WITH page AS {page} SELECT page.*, u.body FROM page LEFT JOIN u ON u.id = page.room"
                ),
                true,
            ),
            _ => (
                format!("SELECT u.id, shown FROM u LEFT JOIN {page} page ON page.room = u.id"),
                false,
            ),
        }
    }
}
