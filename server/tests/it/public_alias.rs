//! The alias `public` of the namespace `default`, in statements and routes.

use serde_json::{Value, json};

use crate::harness::{TestNode, TestResponse};

async fn start() -> TestNode {
    let node = TestNode::start().await;
    let setup = "CREATE TABLE t (id INT PRIMARY KEY, body TEXT, f FILE);
        CREATE SCHEMA IF NOT EXISTS public; CREATE NAMESPACE IF NOT EXISTS public;
        CREATE INDEX ON public.t USING fulltext (body); CREATE TOPIC public.news;
        INSERT INTO public.t (id, body) VALUES (1, 'cat')";
    node.sql_ok("root", setup).await;
    node
}

async fn rows(node: &TestNode, sql: &str) -> Value {
    let mut response = node.sql_ok("root", sql).await;
    response["results"].as_array_mut().unwrap().pop().unwrap()["rows"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_statement_accepts_the_alias() {
    let node = start().await;
    for sql in [
        r#"SELECT id FROM "public" . "t""#,
        "SELECT public.id FROM t, public.t public",
        "SELECT id FROM text_search('public.t', 'body', 'cat')",
        "SELECT max(id) FROM text_search('PUBLIC.t', 'body', 'cat')",
        "SELECT id FROM all_users('public.t')",
        "EXECUTE FOR ALL USERS (UPDATE public.t SET body = 'dog'); SELECT id FROM t WHERE body = 'dog'",
        "CREATE TABLE public.u AS SELECT public.t.id FROM public.t; SELECT public.u.* FROM u",
        "STORAGE FLUSH ALL IN public; COMMENT ON SCHEMA public IS 'x'; USE public; SELECT id FROM t",
    ] {
        assert_eq!(rows(&node, sql).await, json!([[1]]), "{sql}");
    }
    for show in ["SHOW TABLES IN", "SHOW CREATE NAMESPACE"] {
        let expected = rows(&node, &format!("{show} default")).await;
        assert_eq!(rows(&node, &format!("{show} public")).await, expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_statement_follows_the_meaning_of_the_name() {
    let node = start().await;
    let select = "SELECT id FROM public.t";
    assert_eq!(rows(&node, select).await, json!([[1]]));
    let create =
        format!("{select}; CREATE NAMESPACE public; CREATE TABLE public.t (id INT PRIMARY KEY)");
    node.sql_ok("root", &create).await;
    assert_eq!(rows(&node, select).await, json!([]));
    let drop = format!("DROP NAMESPACE public CASCADE; {select}");
    assert_eq!(rows(&node, &drop).await, json!([[1]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_routes_of_files_and_topics_accept_the_alias() {
    let node = start().await;
    let token = node.token("root").await;
    let send = async |request: reqwest::RequestBuilder| {
        let response = TestResponse::of(request.bearer_auth(&token)).await;
        assert_eq!(response.status, 200, "{}", response.text());
        response
    };
    let file = send(node.post("/v1/files/public/t?name=a.txt").body("text"))
        .await
        .json();
    node.sql_params("root", "UPDATE t SET f = $1", json!([file]))
        .await;
    let path = format!("/v1/files/public/t/f0001/{}", file["id"].as_str().unwrap());
    let link = send(node.post(&format!("{path}/link"))).await.json();
    for path in [path.as_str(), link["url"].as_str().unwrap()] {
        assert_eq!(send(node.get(path)).await.text(), "text");
    }
    let consume = json!({"topic_id": "public.news", "group_id": "g"});
    send(node.post("/v1/api/topics/consume").json(&consume)).await;
    node.stop().await;
}
