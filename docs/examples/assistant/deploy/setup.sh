#!/bin/sh
# Applies the migrations, and creates the worker's API key unless its file exists.
#   setup.sh MIGRATIONS KEY_FILE
set -eu
kalam migrate up --dir "$1"
[ ! -s "$2" ] || exit 0
kalam --quiet -c "CREATE USER IF NOT EXISTS assistant WITH INTERNAL ROLE service; DROP API KEY IF EXISTS 'worker'"
key=$(kalam --format csv -c "CREATE API KEY 'worker' FOR 'assistant'" | grep -o 'kalam_[^,]*')
umask 077
echo "KALAM_TOKEN=$key" >"$2"
