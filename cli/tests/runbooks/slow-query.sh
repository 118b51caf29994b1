# One query runs for too long, and another lacks an index.
export KALAMDB_LOG_SLOW_QUERY_MS=1 KALAMDB_LIMITS_STATEMENT_TIMEOUT_MS=600000
start_chat
kalam -c "SELECT sum(value % 4711) FROM generate_series(1, 1000000000000)" 2>"$work/cancelled" &
client=$!
find_query() {
    QUERY_ID=$(rows "SELECT query_id FROM system.queries WHERE query LIKE 'SELECT sum%'")
    [ -n "$QUERY_ID" ]
}
eventually find_query

follow "List the running queries"
printed "$QUERY_ID"
follow "Cancel a running query"
wait $client || true
grep SQL_EXECUTION_ERROR "$work/cancelled"

eventually grep 'slow query.*SELECT sum' "$home/journal"
follow "Read the slow-query log"
[ "$(grep -c 'slow query.*SELECT sum(value % ?)' "$work/output")" = 2 ]

follow "Explain the query"
[[ $(<"$work/output") != *index=* ]]
follow "Add an index"
follow "Explain the query"
printed index=by_room
