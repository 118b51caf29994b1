# Rows are written after the scheduled backup, and then deleted by mistake. Only `root-credential` has root's password.
KALAM_PASSWORD=
printf '[backup]\ndirectory = "%s"\ncontinuous = true\n' "$backups" >"$home/server.toml"
start_chat
has_backup() { rows "SHOW BACKUPS" | grep ',complete,'; }
eventually has_backup
BACKUP_ID=$(rows "SHOW BACKUPS" | cut -d, -f1)
for user in alice bob; do kalam -c "EXECUTE AS USER '$user' (INSERT INTO chat.messages (id, body) VALUES (202, 'not in a backup'))"; done
TIME=$(rows "SELECT now()")
for user in alice bob; do kalam -c "EXECUTE AS USER '$user' (DELETE FROM chat.messages WHERE id % 2 = 0)"; done
is_shipped() { kalamdb-server restore "$backups" --data-dir "$work/probe" --time "$TIME"; }
eventually is_shipped
follow "Choose a time"
printed 'alice'
printed "$BACKUP_ID.* complete "
printed "^$BACKUP_ID.json"

USER_ID=alice
follow "Restore one user"
has_messages alice 201
has_messages bob 100

follow "Restore a running server"
has_messages bob 201

systemctl kill
rm -r "$home/data/db" "$home/data/storage"
follow "Restore into an empty directory"
has_messages bob 201
# Without the file, a cached token would hide that the operator is locked out.
cmp "$OLD_DATA/root-credential" "$home/data/root-credential"
follow "Check the result"
printed 'messages.* 402'
printed healthy
printed 'violation.*row_key'
test -z "$(rows "CHECK DATABASE")"
