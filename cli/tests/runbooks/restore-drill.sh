# A drill runs next to the production server, which has changed since the backup.
start_chat
kalam -c "BACKUP DATABASE TO '$backups'; EXECUTE AS USER 'bob' (DELETE FROM chat.messages WHERE id > 50)"
follow "Restore the newest backup"
follow "Start a temporary server"
follow "Check the data"
printed 'messages.* 400'
printed healthy
follow "Clean up"
[ ! -e "$DRILL" ]
has_messages bob 50
