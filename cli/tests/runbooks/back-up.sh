# An operator takes a first backup, turns on the schedule, and adds a second destination.
start_chat
follow "Prepare a directory"
follow "Take a backup"
printed 'BK-.*completed'
follow "Check the backups"
printed ' complete '

follow "Schedule backups"
has_scheduled_backup() { rows "SHOW BACKUPS" | grep ',complete,.*,true,'; }
eventually has_scheduled_backup

mkdir "$work/offsite"
kalam -c "CREATE STORAGE offsite TYPE filesystem PATH '$work/offsite'"
follow "Back up to a bucket"
printed ' complete '
kalamdb-server verify "$work/offsite"
