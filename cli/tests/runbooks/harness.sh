# Runs the scenario of one runbook in the current directory, which has `kalam` and `kalamdb-server` in bin/.
#   bash harness.sh PAGE
#
# A scenario prepares an incident, calls `follow` for each section of the page, and checks the outcome. The page's
# commands run unchanged, except for their paths, addresses and file owners. Functions stand in for systemd and sudo.
set -Eeuo pipefail
scenarios=$(dirname "$0")
page=$scenarios/../../../docs/operations/runbooks/$1.md
work=$PWD
backups=$work/backups
# Each scenario has its own loopback address, so that it can use fixed ports.
ip=127.$((($$ >> 16) + 1)).$((($$ >> 8) & 255)).$(($$ & 255))
export PATH=$work/bin:$PATH no_proxy='*' KALAM_PASSWORD=root-password-of-tests
declare -A pids followed

trap 'echo "failed at ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR
finish() {
    local status=$? running
    running=$(jobs -p)
    [ -z "$running" ] || kill -9 $running || true
    wait
    [ "$status" = 0 ] || tail -n 15 "$work"/node*/journal
    exit "$status"
}
trap finish EXIT

# Makes the following commands run on the machine of a node, from 1 to 9.
on_node() {
    node=$1
    home=$work/node$node
    export KALAM_URL=http://$ip:2200$node
    mkdir -p "$home"
    touch "$home/server.toml"
}

systemctl() {
    case $1 in
    start)
        KALAMDB_ROOT_PASSWORD=$KALAM_PASSWORD kalamdb-server --config "$home/server.toml" --data-dir "$home/data" \
            --host "$ip" --port "2200$node" >>"$home/journal" 2>&1 &
        pids[$node]=$!
        ;;
    stop | kill)
        [ -n "${pids[$node]-}" ] || return 0
        if [ "$1" = stop ]; then kill "${pids[$node]}"; else kill -9 "${pids[$node]}"; fi
        wait "${pids[$node]}" || [ "$1" = kill ]
        pids[$node]=
        ;;
    restart)
        systemctl stop
        systemctl start
        ;;
    *) return 1 ;;
    esac
}

journalctl() { cat "$home/journal"; }

sudo() { "${@:3}"; }

# Repeats a command until it succeeds.
eventually() {
    local deadline=$((SECONDS + 120))
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || return 1
        sleep 0.1
    done
}

wait_until_ready() { eventually curl -fs -o /dev/null "$KALAM_URL/readyz"; }

# Prints the rows of the last statement as CSV, without the header.
rows() { kalam -q -F csv -c "$1" | tail -n +2; }

returns() {
    local actual
    actual=$(rows "$1")
    [ "$actual" = "$2" ] || { echo "$1 returned '$actual' instead of '$2'" >&2 && return 1; }
}

# Checks that the output of the last section matches a regular expression.
printed() { grep -qE -- "$1" "$work/output"; }

# Starts a server on which alice and bob have 100 cold and 100 hot messages each.
start_chat() {
    systemctl start
    wait_until_ready
    local insert="INSERT INTO chat.messages SELECT value, value % 10, now(), 'hello' FROM generate_series"
    kalam -q -c "CREATE NAMESPACE chat;
        CREATE USER TABLE chat.messages (id BIGINT PRIMARY KEY, room BIGINT, sent_at TIMESTAMP, body TEXT);
        CREATE USER 'alice' WITH PASSWORD 'password-of-alice'; CREATE USER 'bob' WITH PASSWORD 'password-of-bob';
        EXECUTE AS USER 'alice' ($insert(1, 100)); EXECUTE AS USER 'bob' ($insert(1, 100));
        STORAGE FLUSH TABLE chat.messages;
        EXECUTE AS USER 'alice' ($insert(101, 200)); EXECUTE AS USER 'bob' ($insert(101, 200))" >/dev/null
}

has_messages() { returns "EXECUTE AS USER '$1' (SELECT count(body) FROM chat.messages)" "$2"; }

# Makes a node a member of the cluster with the given peers.
configure() {
    on_node "$1"
    cat >"$home/server.toml" <<TOML
[cluster]
address = "$ip:2300$1"
peers = [$(printf "\"$ip:2300%s\"," "${@:2}")]
secret = "cluster-secret-of-tests-0123456789"
TOML
}

has_voters() {
    returns "SELECT node_id, is_voter, status FROM system.cluster ORDER BY node_id" "$(printf '%s,true,active\n' "$@")"
}

# Prints a section as a script, in which a `toml` block is appended to the configuration file.
script_of() {
    awk -v heading="## $1" '
        /^```/ {
            if (inside && language == "toml") print "TOML"
            language = substr($0, 4)
            if (inside && language == "toml") print "cat >>/etc/kalamdb/server.toml <<TOML"
            next
        }
        language == "" && /^## / { inside = $0 == heading }
        inside && (language == "bash" || language == "toml")
    ' "$page" | sed -e "s|/var/tmp|$work|g; s|/var/backups/kalamdb|$backups|g; s|/var/lib/kalamdb|$home/data|g" \
        -e "s|/etc/kalamdb|$home|g; s|-o kalamdb -g kalamdb||; s|127\.0\.0\.1|$ip|g; s|:8080|:2200$node|g" \
        -e "s|kalam --port|kalam --host $ip --port|; s|\([ :]\)8099|\122099|g"
}

# Runs the commands of a section in this shell.
follow() {
    echo "## $1"
    script_of "$1" >"$work/section.sh"
    [ -s "$work/section.sh" ]
    source "$work/section.sh" >"$work/output"
    cat "$work/output"
    followed[$1]=1
}

on_node 1
source "$scenarios/$1.sh"

while read -r heading; do
    [ -n "${followed[$heading]-}" ] || [ -z "$(script_of "$heading")" ] || {
        echo "the scenario does not follow the section '$heading'"
        exit 1
    }
done < <(sed -n 's/^## //p' "$page")
