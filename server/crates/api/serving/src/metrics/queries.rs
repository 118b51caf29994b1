//! The metrics of query memory, spilling, slow queries, transactions and mail, whose counts the executor holds.

use kalam_executor::{Executor, MailStats};
use metrics::{counter, describe_counter, describe_gauge, gauge, with_local_recorder};

use super::Metrics;

impl Metrics {
    /// Reads the executor's current values. Call it before rendering.
    pub fn measure_queries(&self, executor: &Executor) {
        let (usage, transactions) = (executor.resource_usage(), executor.transaction_usage());
        with_local_recorder(&self.recorder, || {
            for (name, help, value) in [
                (
                    "kalamdb_slow_queries_total",
                    "Statements written to the slow-query log",
                    executor.slow_queries(),
                ),
                (
                    "kalamdb_queries_evicted_total",
                    "Queries cancelled or restarted to free memory for other queries",
                    usage.evictions,
                ),
                (
                    "kalamdb_spill_written_bytes_total",
                    "Bytes written to spill files",
                    usage.spill_written_bytes,
                ),
                (
                    "kalamdb_transaction_commits_total",
                    "Commits, excluding autocommit",
                    transactions.commits,
                ),
                (
                    "kalamdb_transaction_conflicts_total",
                    "Commits of transactions that failed with CONFLICT",
                    transactions.conflicts,
                ),
                (
                    "kalamdb_transaction_replays_total",
                    "Times that a transaction ran again on a newer snapshot",
                    transactions.replays,
                ),
                (
                    "kalamdb_transaction_timeouts_total",
                    "Transactions rolled back at their time limit",
                    transactions.timeouts,
                ),
            ] {
                describe_counter!(name, help);
                counter!(name).absolute(value);
            }
            for (name, help, value) in [
                (
                    "kalamdb_query_memory_bytes",
                    "Memory reserved by running queries",
                    usage.memory_bytes,
                ),
                (
                    "kalamdb_request_memory_bytes",
                    "Memory reserved for input buffers, syntax trees and prepared statements",
                    executor.request_memory().reserved_bytes(),
                ),
                (
                    "kalamdb_spill_bytes",
                    "Size of the spill files of running queries",
                    usage.spill_bytes,
                ),
                (
                    "kalamdb_transactions_open",
                    "Open transactions that span requests",
                    transactions.open,
                ),
                (
                    "kalamdb_transaction_memory_bytes",
                    "Estimated memory of the open transactions",
                    transactions.memory_bytes,
                ),
            ] {
                describe_gauge!(name, help);
                gauge!(name).set(value as f64);
            }
            measure_mail(&executor.facts().mail.lock());
        });
    }
}

fn measure_mail(mail: &MailStats) {
    describe_counter!(
        "kalamdb_mails_total",
        "Account mails, by result (sent or discarded)"
    );
    counter!("kalamdb_mails_total", "result" => "sent").absolute(mail.sent);
    counter!("kalamdb_mails_total", "result" => "discarded").absolute(mail.discarded);
    describe_gauge!(
        "kalamdb_mails_retrying",
        "Account mails that have failed and will be tried again"
    );
    gauge!("kalamdb_mails_retrying").set(mail.retrying as f64);
}
