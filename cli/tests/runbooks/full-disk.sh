# The reserve is larger than any disk, which has the effect of a full disk and needs no privileges.
start_chat
kalam -c "CREATE SHARED TABLE chat.old (id INT PRIMARY KEY)"
KALAMDB_STORAGE_RESERVE_BYTES=$((1 << 60)) systemctl restart
wait_until_ready
insert() { kalam -c "EXECUTE AS USER 'alice' (INSERT INTO chat.messages (id, body) VALUES (1000, 'new'))" 2>&1; }
is_degraded() { kalam -c '\health' | grep degraded; }
eventually is_degraded
[[ $(insert || true) == *DISK_FULL* ]]

follow "Confirm the cause"
printed degraded
follow "Find the largest tables and users"
printed messages
printed bob
USER_ID=bob TABLE=chat.messages UNUSED_TABLE=chat.old
follow "Delete data"
has_messages bob 0
has_messages alice 200

follow "Lower the reserve as a last resort"
follow "Check the result"
printed healthy
insert
follow "Prevent a recurrence"
returns "SELECT quota_bytes >= 500000000 FROM system.storage_usage WHERE user_id = 'bob'" true
