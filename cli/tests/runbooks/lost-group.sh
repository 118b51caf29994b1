# A split cluster of five loses two machines, which have two replicas of one user group.

for number in 5 4 3 2; do
    configure $number 1 2 3 4 5
    systemctl start
done
configure 1 1 2 3 4 5
start_chat
eventually has_voters 1 2 3 4 5
kalam -q -c "CLUSTER SPLIT INTO 4 GROUPS"
is_balanced() { ! rows "CLUSTER REBALANCE" | grep -q false; }
eventually is_balanced

# Chooses two nodes that have no other group in common.
IFS=, read -r GROUP first second < <(rows "SELECT min(a.group_id), a.node_id, b.node_id FROM system.cluster_groups a
    JOIN system.cluster_groups b ON a.group_id = b.group_id AND a.node_id < b.node_id
    WHERE a.group_id > 0 GROUP BY 2, 3 HAVING count(*) = 1 ORDER BY 1, 2, 3 LIMIT 1")
for number in $first $second; do
    on_node "$number"
    systemctl kill
done
survivors=$(printf '%s\n' 1 2 3 4 5 | grep -v "[$first$second]")
on_node "${survivors##*$'\n'}"
is_reported() { curl -s "$KALAM_URL/readyz" | grep -q group_unavailable; }
eventually is_reported
kalam doctor >"$work/output" && false
printed "fail +cluster: .*group $GROUP has no leader"

follow "Find the lost group"
printed " $first .*offline"
LOST_IDS="$first $second"
follow "Remove the lost nodes"
follow "Recover the group"
eventually has_voters $survivors
eventually is_balanced
follow "Check the result"
printed mismatch && false
printed 'violation.*row_key'
printed '^ chat\.messages ' && false
eventually kalam doctor
has_messages alice 200
has_messages bob 200
