use std::collections::BTreeSet;
use std::time::Duration;

use kalam_executor::StatementResult;
use kalam_link_core::diagnostics::Severity;
use kalam_link_core::http as wire;
use kalam_link_core::{ErrorCode, Role, UserId};
use serde::Serialize;
use utoipa::PartialSchema;

use super::*;
use crate::http::staleness::StaleResponse;

/// Asserts that the schema lists exactly the fields that `sample` serializes. All fields of `sample` must be set.
fn check<S: PartialSchema>(sample: &impl Serialize) {
    let schema = serde_json::to_value(S::schema()).unwrap();
    let described: BTreeSet<String> = schema["properties"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    let written: BTreeSet<String> = serde_json::to_value(sample)
        .unwrap()
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    assert_eq!(described, written);
}

fn user() -> wire::UserInfo {
    wire::UserInfo {
        id: UserId::new("a").unwrap(),
        username: "a".to_owned(),
        role: Role::User,
        email: None,
        created_at: String::new(),
        updated_at: String::new(),
    }
}

#[test]
fn schemas_have_the_fields_of_the_wire_types() {
    let mut request = serde_json::json!(wire::SqlRequest {
        sql: String::new(),
        params: Some(Vec::<Json>::new()),
        namespace_id: Some(String::new()),
        request_id: Some(String::new()),
    });
    request["max_staleness_ms"] = Json::from(0);
    check::<SqlRequest>(&request);
    let mut error = kalam_model::ServerError::new(ErrorCode::EmptySql, "").with_hint("");
    let fields = r#"{"kind": "syntax_error", "statement": 1, "position": {"line": 1, "column": 1},
        "row": 1, "subject": "", "reason": ""}"#;
    error.fields = serde_json::from_str(fields).unwrap();
    check::<ServerError>(&error);
    let element = kalam_model::ColumnType {
        data_type: kalam_link_core::DataType::Int,
        max_chars: None,
        declared: None,
    };
    let field = kalam_model::Field {
        declared: Some(kalam_model::DeclaredType::Array(element.into())),
        hidden: None,
        name: "n".to_owned(),
        data_type: kalam_link_core::DataType::Json,
        index: 0,
        flags: vec![kalam_link_core::value::FieldFlag::PrimaryKey],
    };
    check::<Field>(&field.for_clients());
    let mut result: StatementResult = StatementResult {
        schema: vec![field].into(),
        rows: Some(serde_json::value::to_raw_value(&[0]).unwrap().into()),
        notices: Vec::new(),
        row_count: 0,
        message: Some(String::new()),
        as_user: user().id,
        truncated: false,
    };
    result.notify(Severity::Notice, String::new());
    check::<QueryResult>(&result);
    let response = kalam_serving::response::EncodedResponse {
        status: wire::Status::Error,
        results: vec![result],
        took: 0.0,
        error: Some(error),
    };
    check::<SqlResponse>(&StaleResponse::new(&response, Duration::ZERO));
    let mut login = serde_json::json!(wire::LoginRequest {
        user: String::new(),
        password: String::new(),
    });
    login["email"] = Json::from("");
    check::<crate::http::auth::LoginRequest>(&login);
    check::<UserInfo>(&user());
    let mut session = serde_json::json!(wire::LoginResponse {
        user: user(),
        admin_ui_access: false,
        expires_at: String::new(),
        access_token: String::new(),
        refresh_token: String::new(),
        refresh_expires_at: String::new(),
    });
    session["is_guest"] = Json::from(true);
    check::<LoginResponse>(&session);
    check::<MeResponse>(&wire::MeResponse {
        user: user(),
        admin_ui_access: false,
    });
    check::<AuthError>(&wire::AuthError {
        error: String::new(),
        message: String::new(),
    });
    check::<HealthResponse>(&wire::HealthResponse {
        status: String::new(),
        version: String::new(),
        api_version: String::new(),
        build_date: String::new(),
    });
}
