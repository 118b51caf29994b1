//! Creates the API keys with which a project's worker and web app connect during `kalam dev`.

use kalam_link::{Client, json};

use crate::error::Error;

/// Creates the service account if it is missing, and replaces the API key `name`. Returns the environment variables of
/// a process that uses the key.
pub(super) async fn create(
    client: &Client,
    account: &str,
    name: &str,
) -> Result<[(&'static str, String); 2], Error> {
    let (account, name) = (json!(account), json!(name));
    let create = "CREATE USER IF NOT EXISTS $1 WITH INTERNAL ROLE service";
    client.query(create, std::slice::from_ref(&account)).await?;
    client
        .query("DROP API KEY IF EXISTS $1", std::slice::from_ref(&name))
        .await?;
    let created = client
        .query("CREATE API KEY $1 FOR $2", &[name, account])
        .await?;
    let mut values = created.results.iter().flat_map(|result| {
        let index = result
            .schema
            .iter()
            .position(|field| field.name == "api_key");
        result
            .rows
            .iter()
            .flatten()
            .filter_map(move |row| row.get(index?)?.as_str())
    });
    let key = values.next().expect("CREATE API KEY returns the key");
    Ok([
        ("KALAM_URL", client.address().to_owned()),
        ("KALAM_TOKEN", key.to_owned()),
    ])
}
