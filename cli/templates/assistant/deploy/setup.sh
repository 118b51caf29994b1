#!/bin/sh
# Gives root the password KALAM_PASSWORD, applies the migrations, and creates the worker's API key unless its file has a valid one.
#   setup.sh MIGRATIONS KEY_FILE
set -eu
umask 077
# This script's own key. It can change any account, so the worker must not be able to read it.
own_key_file=$HOME/setup.env
# A cached token would hide that the password has changed.
XDG_CACHE_HOME=$(mktemp -d)
export XDG_CACHE_HOME
trap 'rm -r "$XDG_CACHE_HOME"' EXIT

# Usage: ensure_key ACCOUNT ROLE KEY_NAME FILE
# A restore can remove the key that the file has.
ensure_key() {
    id=$([ ! -s "$4" ] || cut -d _ -f 3 "$4")
    found=$(kalam --format csv -v id="$id" -c "SELECT status FROM system.api_keys WHERE key_id = :'id'")
    case $found in *active*) return ;; esac
    kalam --quiet -c "CREATE USER IF NOT EXISTS $1 WITH INTERNAL ROLE $2; DROP API KEY IF EXISTS '$3'"
    key=$(kalam --format csv -c "CREATE API KEY '$3' FOR '$1'" | grep -o 'kalam_[^,]*')
    echo "KALAM_TOKEN=$key" >"$4"
}

# The server reads its password setting only at its first start.
if [ -s "$own_key_file" ] && ! kalam -c 'SELECT 1' >/dev/null 2>&1; then
    echo "Changing the password of root to ROOT_PASSWORD."
    # Other users of the host could read an argument.
    quoted=$(printf %s "$KALAM_PASSWORD" | sed "s/'/''/g")
    printf "ALTER USER root SET PASSWORD '%s'" "$quoted" |
        KALAM_USER='' KALAM_PASSWORD='' KALAM_TOKEN=$(cut -d = -f 2 "$own_key_file") kalam --quiet --file -
fi
ensure_key deployment system deployment "$own_key_file"
kalam migrate up --dir "$1"
ensure_key assistant service worker "$2"
