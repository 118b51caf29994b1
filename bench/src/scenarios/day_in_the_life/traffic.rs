//! The HTTP requests of X2. They start at a fixed rate, so a slow server gets no less traffic.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use hyper::StatusCode;
use kalam_cli_common::bench_args::Activity;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep_until};

use super::Scale;
use super::latencies::Latencies;
use crate::Failure;
use crate::create_accounts::Accounts;
use crate::http_client::{Client, body};
use crate::row_marker::{Marker, TEXT, now_ns};

/// The number of connections for messages, and for answers. Each user's writes use one connection, which keeps them in order.
/// A connection falls behind its schedule if responses take longer than its interval, which is 256 ms for messages by default.
const WRITERS: usize = 256;
const STREAMERS: usize = 8;

/// The number of messages for each append to an answer, for each read, and for each guest.
const MESSAGES_PER_APPEND: f64 = 5.0;
const MESSAGES_PER_READ: f64 = 5.0;
const MESSAGES_PER_GUEST: f64 = 1_000.0;

const APPENDS_PER_ANSWER: usize = 100;

/// A prime, whose multiples visit the users in a scattered order.
const STRIDE: usize = 7_919;

const INSERT: &str = "INSERT INTO day.messages (conversation, number, body) VALUES ($1, $2, $3)";
const BEGIN_ANSWER: &str = "UPDATE day.answers SET number = number + 1, body = $1 WHERE id = 1";
const APPEND: &str = "UPDATE day.answers SET number = number + 1, body = body || $1 WHERE id = 1";
const PAGE: &str =
    "SELECT * FROM day.messages WHERE conversation = $1 ORDER BY number DESC LIMIT 50";

/// The number of acknowledged writes that have a subscriber.
pub(super) struct Written {
    pub messages: u64,
    pub appends: u64,
}

pub(super) struct Traffic<'a> {
    pub port: u16,
    pub accounts: &'a Accounts,
    pub scale: Scale,
    pub start: Instant,
    /// The time from sending each message to its acknowledgement.
    pub commits: Latencies,
}

impl Traffic<'_> {
    pub async fn run(&self, backups: &Path) -> Result<Written, Failure> {
        let (writers, streamers) = (
            WRITERS.min(self.scale.online),
            STREAMERS.min(self.scale.online),
        );
        let (messages, appends, ..) = tokio::try_join!(
            try_join_all((0..writers).map(|writer| self.send_messages(writer, writers))),
            try_join_all((0..streamers).map(|streamer| self.stream_answers(streamer, streamers))),
            try_join_all(
                [self.scale.online, self.scale.accounts].map(|users| self.read_pages(users))
            ),
            self.sign_up_and_delete_guests(),
            self.back_up(backups),
        )?;
        Ok(Written {
            messages: messages.iter().sum(),
            appends: appends.iter().sum(),
        })
    }

    /// Returns the start times of the requests of one of several connections, which together send one request per `messages` messages.
    fn schedule(
        &self,
        messages: f64,
        connection: usize,
        connections: usize,
    ) -> impl Iterator<Item = Instant> {
        let interval = Duration::from_secs_f64(messages / self.scale.messages_per_second);
        let numbers = (connection..).step_by(connections);
        let times = numbers.map(move |number| self.start + interval.mul_f64(number as f64));
        times.take_while(|time| *time < self.start + self.scale.duration)
    }

    async fn send_messages(&self, writer: usize, writers: usize) -> Result<u64, Failure> {
        let (mut client, mut sent) = (Client::connect(self.port).await?, 0);
        let users = Vec::from_iter((writer..self.scale.online).step_by(writers));
        for time in self.schedule(1.0, writer, writers) {
            sleep_until(time).await;
            let (user, round) = (users[sent % users.len()], sent / users.len());
            let (conversation, number) = (
                (user + round) % self.scale.conversations,
                round / self.scale.conversations + 1,
            );
            let marker = Marker {
                sent_ns: now_ns().saturating_sub(time.elapsed().as_nanos() as u64),
                target: user as u64,
            };
            client.authorize(&self.accounts.authorization_of(user)?);
            let started = Instant::now();
            client
                .sql_body(body(INSERT, json!([conversation, number, marker.text()])))
                .await?;
            self.commits.record(started.elapsed())?;
            sent += 1;
        }
        Ok(sent as u64)
    }

    async fn stream_answers(&self, streamer: usize, streamers: usize) -> Result<u64, Failure> {
        if !self.scale.includes(Activity::Appends) {
            return Ok(0);
        }
        let (mut client, mut sent) = (Client::connect(self.port).await?, 0);
        let users = Vec::from_iter((streamer..self.scale.online).step_by(streamers));
        for time in self.schedule(MESSAGES_PER_APPEND, streamer, streamers) {
            sleep_until(time).await;
            let user = users[sent / APPENDS_PER_ANSWER * STRIDE % users.len()];
            let sql = if sent % APPENDS_PER_ANSWER == 0 {
                BEGIN_ANSWER
            } else {
                APPEND
            };
            client.authorize(&self.accounts.authorization_of(user)?);
            client.sql_body(body(sql, json!([" and so on"]))).await?;
            sent += 1;
        }
        Ok(sent as u64)
    }

    /// Reads a conversation of each of the first `users` users. Two such readers run, for the online users and for all.
    async fn read_pages(&self, users: usize) -> Result<(), Failure> {
        if !self.scale.includes(Activity::Reads) {
            return Ok(());
        }
        let mut client = Client::connect(self.port).await?;
        for (number, time) in self.schedule(MESSAGES_PER_READ, 0, 2).enumerate() {
            sleep_until(time).await;
            client.authorize(&self.accounts.authorization_of(number * STRIDE % users)?);
            client
                .sql_body(body(PAGE, json!([number % self.scale.conversations])))
                .await?;
        }
        Ok(())
    }

    /// Each guest sends a message, and every second guest then deletes their account.
    async fn sign_up_and_delete_guests(&self) -> Result<(), Failure> {
        if !self.scale.includes(Activity::Guests) {
            return Ok(());
        }
        let mut client = Client::connect(self.port).await?;
        for (number, time) in self.schedule(MESSAGES_PER_GUEST, 0, 1).enumerate() {
            sleep_until(time).await;
            client.authorize("");
            let tokens: Json = serde_json::from_slice(
                &client.post("/v1/api/auth/guest", Bytes::from("{}")).await?,
            )?;
            let token = tokens["access_token"]
                .as_str()
                .ok_or("a guest has no token")?;
            client.authorize(&format!("Bearer {token}"));
            client.sql(INSERT, json!([-1, 1, TEXT])).await?;
            if number % 2 == 0 && self.scale.includes(Activity::Erasures) {
                let (status, response) = client
                    .send("POST", "/v1/api/auth/delete", Bytes::from("{}"))
                    .await?;
                if status != StatusCode::ACCEPTED {
                    return Err(format!("{status}: {}", String::from_utf8_lossy(&response)).into());
                }
            }
        }
        Ok(())
    }

    async fn back_up(&self, directory: &Path) -> Result<(), Failure> {
        if !self.scale.includes(Activity::Backup) {
            return Ok(());
        }
        sleep_until(self.start + self.scale.duration / 2).await;
        let directory = std::path::absolute(directory)?
            .display()
            .to_string()
            .replace('\'', "''");
        let mut root = Client::sign_in(self.port).await?;
        root.sql(&format!("BACKUP DATABASE TO '{directory}'"), json!([]))
            .await?;
        Ok(())
    }
}
