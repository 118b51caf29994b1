# shellcheck shell=bash disable=SC2034,SC2154
# An operator runs each Compose file, loses data, and restores it. These scenarios need root and Podman, so
# packaging/test-image.sh runs them instead of harness.sh.
page=$clone/docs/operations/runbooks/containers.md
declare -A followed

script_of() {
    awk -v heading="## $1" '/^```/ { is_code = $0 == "```bash"; next } !is_code && /^## / { inside = $0 == heading } inside && is_code' "$page"
}

# Runs the commands of a section unchanged, in this shell.
follow() {
    echo "## $1"
    script_of "$1" >"$work/section.sh"
    [ -s "$work/section.sh" ]
    # shellcheck source=/dev/null
    source "$work/section.sh" >"$work/output"
    cat "$work/output"
    followed[$1]=1
}

check_every_section_was_followed() {
    while read -r heading; do
        [ -n "${followed[$heading]-}" ] || { echo "no scenario follows the section '$heading'" >&2 && return 1; }
    done < <(sed -n 's/^## //p' "$page")
}

printed() { grep -qE -- "$1" "$work/output"; }
rows() { kalam -q -F csv -c "$1" | tail -n +2; }
equals() { [ "$1" = "$2" ] || { echo "got '$1' instead of '$2'" >&2 && return 1; }; }
returns() { equals "$(rows "$1")" "$2"; }
has_notes() { returns "SELECT string_agg(body, ' ' ORDER BY body) FROM notes" "$1"; }
newest_backup() { rows "SHOW BACKUPS" | awk -F , '/,complete,/ && !found++ { print $1 }'; }

# Succeeds once a backup is complete, and newer than the given one. A backup's id starts with its time.
has_backup() { [[ $(newest_backup) > ${1-} ]]; }

# Succeeds once the backups cover TIME.
is_shipped() {
    kalam -q -F csv -c "SHOW BACKUPS" | awk -F , -v time="$TIME" '
        NR == 1 { for (i = 1; i <= NF; i++) if ($i == "restorable_until") until = i }
        NR > 1 && $until >= time { is_covered = 1 }
        END { exit !is_covered }'
}

# Starts a Compose file in a new directory, as if it were downloaded from a release.
start() {
    mkdir "$work/$1"
    cd "$work/$1" || return
    cp "$clone/docker/run/$1/docker-compose.yml" .
    printf '%s\n' "${@:2}" >.env
    docker compose up --detach --wait
    follow "Prepare the shell"
    follow "Save the root password"
    saved_password=$(<"$work/output")
}

# Writes the note `a` before a backup, `b` after it, and deletes both after TIME.
write_and_lose_notes() {
    eventually has_backup
    kalam -c "CREATE TABLE notes (body TEXT PRIMARY KEY); INSERT INTO notes VALUES ('a')"
    follow "Take a backup"
    printed ' complete '
    kalam -c "INSERT INTO notes VALUES ('b')"
    TIME=$(rows "SELECT now()")
    kalam -y -c "DELETE FROM notes; INSERT INTO notes VALUES ('mistake')"
    eventually is_shipped
}

check_result() {
    follow "Check the result"
    printed healthy
    returns "CHECK DATABASE" ""
}

test_single() {
    SERVICE=kalamdb
    start single
    equals "$(docker compose exec kalamdb stat -c %u /proc/1)" 10001
    local example
    example=$(sed -n '/^```js first$/,/^```$/{/^```/!p}' "$clone/README.md")
    example=${example/the password that the server showed/$saved_password}
    equals "$(cd "$clone" && node --input-type=module --eval "$example")" $'[]\n[ \'Hello\' ]'
    write_and_lose_notes

    echo "# The data volume is lost"
    local old_backup
    old_backup=$(newest_backup)
    docker compose stop
    equals "$(podman inspect --format '{{.State.ExitCode}}' kalamdb)" 0
    docker compose down
    podman volume rm kalamdb_data
    follow "Restore into an empty volume"
    export KALAM_PASSWORD=$saved_password
    has_notes "a b"
    returns "SELECT body FROM messages" Hello
    check_result

    echo "# A mistake in the restored database"
    eventually has_backup "$old_backup"
    kalam -c "INSERT INTO notes VALUES ('c')"
    TIME=$(rows "SELECT now()")
    kalam -y -c "DROP TABLE notes"
    eventually is_shipped
    follow "Restore a running server"
    has_notes "a b c"
}

test_cluster() {
    SERVICE=kalamdb-1
    start cluster KALAMDB_JWT_SECRET=a-secret-of-at-least-32-bytes-for-the-test
    export KALAM_PASSWORD=$saved_password
    kalam -c "CREATE TABLE notes (body TEXT PRIMARY KEY); INSERT INTO notes VALUES ('a')"

    echo "# The first node is down"
    docker compose stop kalamdb-1
    SERVICE=kalamdb-2
    eventually kalam -c "INSERT INTO notes VALUES ('b') ON CONFLICT DO NOTHING"
    docker compose up --detach --wait
    for SERVICE in kalamdb-{1,2,3}; do has_notes "a b"; done
    eventually has_backup
    follow "Take a backup"

    echo "# All nodes lose their data"
    for SERVICE in kalamdb-{3,2,1}; do
        OLD_DATA=old-$SERVICE
        follow "Empty a data volume"
    done
    equals "$(<"$work/output")" "$saved_password"
    TIME=
    follow "Restore a cluster"
    for SERVICE in kalamdb-{1,2,3}; do has_notes "a b"; done
    eventually returns "SELECT count(*) FROM system.cluster WHERE is_voter AND status = 'active'" 3
    check_result
}

# Asks the assistant a question, and waits for the answer. Without a model, its worker echoes the question.
check_answer() {
    local conversation=$1
    kalam -c "EXECUTE AS USER 'ada' (INSERT INTO ai.conversations (id, title) VALUES ('$conversation', 'Test'));
        EXECUTE AS USER 'ada' (INSERT INTO ai.messages (conversation_id, id, role, parts, status, request_id) VALUES
            ('$conversation', 'question', 'user', '[{\"type\": \"text\", \"text\": \"$conversation\"}]', 'done', NULL),
            ('$conversation', 'answer', 'assistant', '[]', 'waiting', 'request'))"
    eventually returns "EXECUTE AS USER 'ada' (SELECT status, text LIKE '%$conversation%' FROM ai.messages
        WHERE conversation_id = '$conversation' AND id = 'answer')" done,true
}

set_root_password() {
    sed -i /^ROOT_PASSWORD=/d .env
    echo "ROOT_PASSWORD=\"$1\"" >>.env
    export KALAM_PASSWORD=$1
}

test_assistant() {
    SERVICE=kalamdb
    cd "$work/assistant" || return
    install -d -m 700 -o 10001 -g 10001 "$work/other-disk"
    echo "KALAMDB_BACKUP_VOLUME=$work/other-disk" >>.env
    set_root_password first-password-of-root
    docker compose up --detach
    follow "Prepare the shell"
    local site=(curl --fail --silent --insecure --resolve localhost:443:127.0.0.1)
    eventually "${site[@]}" --output "$work/output" https://localhost/
    printed '<script'
    "${site[@]}" --user "root:$KALAM_PASSWORD" --json '{"sql": "SELECT 1"}' https://localhost/v1/api/sql
    kalam -c "CREATE USER ada WITH PASSWORD 'password-of-ada'"
    check_answer first
    equals "$(docker compose exec worker ls -A /key)" worker.env
    write_and_lose_notes
    test -d "$work/other-disk/manifests"

    echo "# The password changes"
    local key
    key=$(docker compose exec worker cat /key/worker.env)
    set_root_password "root's second password"
    docker compose up --detach
    check_answer second
    equals "$(docker compose exec worker cat /key/worker.env)" "$key"

    echo "# A restore returns to the first password"
    OLD_DATA=old-assistant
    follow "Empty a data volume"
    follow "Restore into an empty volume"
    has_notes "a b"
    check_answer third
}
