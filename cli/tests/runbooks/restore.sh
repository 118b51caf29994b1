# Rows are deleted by mistake after a backup, and a newer backup already lacks them.
start_chat
kalam -c "BACKUP DATABASE TO '$backups'"
BACKUP_ID=$(rows "SHOW BACKUPS FROM '$backups'" | cut -d, -f1)
delete_half() { kalam -c "EXECUTE AS USER '$1' (DELETE FROM chat.messages WHERE id % 2 = 0)"; }
delete_half alice
delete_half bob
kalam -c "BACKUP DATABASE TO '$backups'"
follow "Choose a backup"
printed "$BACKUP_ID.* complete "
printed "^$BACKUP_ID.json"

USER_ID=alice
follow "Restore one user"
has_messages alice 200
has_messages bob 100

follow "Restore a running server"
has_messages bob 200

systemctl kill
rm -r "$home/data/db" "$home/data/storage"
follow "Restore into an empty directory"
has_messages bob 200
follow "Check the result"
printed 'messages.* 400'
printed healthy
printed 'violation.*row_key'
test -z "$(rows "CHECK DATABASE")"
