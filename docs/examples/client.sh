# Helper functions for the examples. Source this file, then call `login` and `sql`.
# KALAMDB_URL is the server's URL. The default is http://127.0.0.1:8080.
KALAMDB_URL=${KALAMDB_URL:-http://127.0.0.1:8080}

# login USER PASSWORD: signs in. Later statements run as that user.
login() {
  TOKEN=$(curl -sS --fail-with-body "$KALAMDB_URL/v1/api/auth/login" \
    -H 'Content-Type: application/json' \
    -d "{\"user\":\"$1\",\"password\":\"$2\"}" |
    sed -E 's/.*"access_token":"([^"]*)".*/\1/')
}

# sql STATEMENT [PARAMETERS]: prints the response on one line. PARAMETERS is a JSON array for $1, $2, …
# The statement is embedded in a JSON string, so it must not contain double quotes, and a backslash starts a JSON escape.
sql() {
  curl -sS "$KALAMDB_URL/v1/api/sql" \
    -H "Authorization: Bearer $TOKEN" \
    -H 'Content-Type: application/json' \
    -d "{\"sql\":\"$(printf '%s' "$1" | tr '\n' ' ')\",\"params\":${2:-[]}}"
  echo
}
