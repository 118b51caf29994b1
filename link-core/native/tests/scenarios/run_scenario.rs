//! Runs one operation of `link-core/scenarios.json` with the Rust client, and prints its outcome.
#![expect(clippy::print_stdout, reason = "the test reads the outcome")]

use kalam_link::{Auth, Client, Error, SqlRequest, Transport};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [operation, sql, request_id, token, first, others @ ..] = &arguments[..] else {
        return Err("usage: run_scenario OPERATION SQL REQUEST_ID TOKEN URL…".into());
    };
    let builder = Client::builder(first).auth(Auth::jwt(token));
    let client = (others.iter().fold(builder, |builder, url| builder.url(url))).build()?;
    let result: Result<_, Error> = if operation == "transaction" {
        let body =
            |transaction: kalam_link::Transaction| async move { transaction.query(sql, &[]).await };
        client.transaction(body).await
    } else {
        let request = SqlRequest {
            sql: sql.clone(),
            request_id: (operation == "write_with_id").then(|| request_id.clone()),
            ..SqlRequest::default()
        };
        client.request(request, Transport::Http).await
    };
    println!(
        "{}",
        result.map_or_else(|error| error.outcome().as_str(), |_| "success")
    );
    Ok(())
}
