# A cluster of three loses a process, a data directory, a machine, and finally its majority.

for number in 3 2; do
    configure $number 1 2 3
    systemctl start
done
configure 1 1 2 3
start_chat
eventually has_voters 1 2 3

on_node 3
systemctl kill
on_node 1
eventually returns "SELECT status FROM system.cluster WHERE node_id = 3" offline
follow "Find the lost node"
printed ' 3 .*offline'
on_node 3
follow "Restart the node"

follow "Replace the data directory"
eventually has_voters 1 2 4

systemctl kill
configure 5 1 2
systemctl start
wait_until_ready
LOST_ID=4
follow "Replace the machine"
eventually has_voters 1 2 5
follow "Check the result"
has_messages alice 200

for number in 1 2; do
    on_node $number
    systemctl kill
done
on_node 5
follow "Recover from a lost majority"
configure 5 5
follow "Restart the node"
has_messages alice 200
kalam -c "EXECUTE AS USER 'alice' (DELETE FROM chat.messages WHERE id = 1)"
