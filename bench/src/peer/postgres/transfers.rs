//! PostgreSQL's side of the transfer scenarios. Every statement is prepared, and every commit is durable.

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Statement};

use super::{Postgres, SCHEMA, connect};
use crate::Failure;
use crate::load_generator::LoadClient;
use crate::transfer::{ATTEMPTS_MAX, Accounts, OPENING_BALANCE, Transfer, TransferStyle};

/// One connection that runs transfers.
pub struct TransferWorker {
    client: Client,
    begin: Statement,
    select: Statement,
    update: Statement,
    commit: Statement,
    style: TransferStyle,
    accounts: Accounts,
}

impl Postgres {
    /// Replaces the accounts with new ones.
    pub async fn create_accounts(&self, accounts: Accounts) -> Result<(), Failure> {
        let client = connect(&self.config).await?;
        let create = format!(
            "DROP TABLE IF EXISTS {SCHEMA}.accounts;
             CREATE TABLE {SCHEMA}.accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL);
             INSERT INTO {SCHEMA}.accounts SELECT n, {OPENING_BALANCE} FROM generate_series(0, {} - 1) n",
            accounts.count
        );
        client.batch_execute(&create).await?;
        let vacuum = format!("VACUUM ANALYZE {SCHEMA}.accounts");
        Ok(client.batch_execute(&vacuum).await?)
    }

    pub async fn total_balance(&self) -> Result<i64, Failure> {
        let client = connect(&self.config).await?;
        let sql = format!("SELECT sum(balance)::BIGINT FROM {SCHEMA}.accounts");
        Ok(client.query_one(&sql, &[]).await?.get(0))
    }

    pub async fn transfer_worker(
        &self,
        style: TransferStyle,
        accounts: Accounts,
    ) -> Result<TransferWorker, Failure> {
        let client = connect(&self.config).await?;
        let settings = format!("SET search_path = {SCHEMA}; SET synchronous_commit = on");
        client.batch_execute(&settings).await?;
        let begin = match style {
            TransferStyle::OneRequest => "BEGIN",
            TransferStyle::Interactive => "BEGIN ISOLATION LEVEL SERIALIZABLE",
        };
        let select = "SELECT balance FROM accounts WHERE id = $1";
        let update = "UPDATE accounts SET balance = balance + $2 WHERE id = $1";
        Ok(TransferWorker {
            begin: client.prepare(begin).await?,
            select: client.prepare(select).await?,
            update: client.prepare(update).await?,
            commit: client.prepare("COMMIT").await?,
            client,
            style,
            accounts,
        })
    }
}

impl TransferWorker {
    /// Runs a transfer, and returns the number of changed rows.
    async fn attempt(&self, transfer: Transfer) -> Result<u64, tokio_postgres::Error> {
        let client = &self.client;
        let [low, high] = transfer.changes();
        let begin = client.execute(&self.begin, &[]);
        let (low, high) = (self.change(low), self.change(high));
        let commit = client.execute(&self.commit, &[]);
        if self.style == TransferStyle::OneRequest {
            // The client pipelines statements in the order in which they are first polled.
            let (_, low, high, _) = futures::future::try_join4(begin, low, high, commit).await?;
            return Ok(low + high);
        }
        begin.await?;
        client.query_one(&self.select, &[&transfer.from]).await?;
        let changed = low.await? + high.await?;
        commit.await?;
        Ok(changed)
    }

    async fn change(&self, (id, change): (i64, i64)) -> Result<u64, tokio_postgres::Error> {
        self.client.execute(&self.update, &[&id, &change]).await
    }
}

impl LoadClient for TransferWorker {
    async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        for _ in 0..ATTEMPTS_MAX {
            match self.attempt(self.accounts.transfer(n)).await {
                Ok(2) => return Ok(()),
                Ok(changed) => return Err(format!("a transfer changed {changed} rows").into()),
                Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => {
                    self.client.batch_execute("ROLLBACK").await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err("a transfer conflicted in every attempt".into())
    }
}
