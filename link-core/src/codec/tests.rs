use super::*;
use crate::ids::{Role, SeqId, SubscriptionId, UserId};
use crate::message::*;
use crate::value::{DataType, Field, Value};
#[cfg(target_arch = "wasm32")]
use wasm_bindgen_test::wasm_bindgen_test as test;

fn id(text: &str) -> SubscriptionId {
    SubscriptionId::new(text)
}

fn client_messages() -> Vec<(&'static str, ClientMessage)> {
    let basic = Credentials::Basic {
        username: "alice".into(),
        password: "secret".into(),
    };
    vec![
        (
            r#"{"type":"authenticate","method":"basic","username":"alice","password":"secret"}"#,
            ClientMessage::Authenticate(Authenticate {
                credentials: basic,
                options: RowOptions::default(),
            }),
        ),
        (
            r#"{"type":"authenticate","method":"jwt","token":"t","bytes":"base64","deltas":true}"#,
            ClientMessage::Authenticate(Authenticate {
                credentials: Credentials::Jwt { token: "t".into() },
                options: RowOptions {
                    bytes: Some(crate::BytesEncoding::Base64),
                    deltas: true,
                },
            }),
        ),
        (
            r#"{"type":"subscribe","subscription":{"id":"s1","sql":"SELECT * FROM t","params":[1,"x"],"options":{"batch_size":10,"last_rows":5,"from":7}},"seq_sum":18446744073709551615,"waits_for_schema":true}"#,
            ClientMessage::Subscribe {
                seq_sum: Some(u64::MAX),
                waits_for_schema: true,
                subscription: SubscriptionRequest {
                    id: id("s1"),
                    sql: "SELECT * FROM t".into(),
                    params: Some(vec![1.into(), "x".into()]),
                    options: Some(SubscribeOptions {
                        batch_size: Some(10),
                        last_rows: Some(5),
                        from: Some(SeqId(7)),
                    }),
                },
            },
        ),
        (
            r#"{"type":"next_batch","subscription_id":"s1","last_seq_id":12}"#,
            ClientMessage::NextBatch {
                subscription_id: id("s1"),
                last_seq_id: Some(SeqId(12)),
            },
        ),
        (
            r#"{"type":"unsubscribe","subscription_id":"s1"}"#,
            ClientMessage::Unsubscribe {
                subscription_id: id("s1"),
            },
        ),
        (r#"{"type":"ping"}"#, ClientMessage::Ping),
        (r#"{"type":"sync","id":3}"#, ClientMessage::Sync { id: 3 }),
        (
            r#"{"type":"query","id":"q1","sql":"SELECT $1","params":["a"],"namespace_id":"chat","transaction":"1"}"#,
            ClientMessage::Query(Query {
                id: "q1".into(),
                sql: "SELECT $1".into(),
                params: Some(vec!["a".into()]),
                namespace_id: Some("chat".into()),
                request_id: None,
                transaction: Some("1".into()),
            }),
        ),
    ]
}

#[test]
fn client_messages_have_their_documented_form() {
    for (json, message) in client_messages() {
        assert_eq!(encode_json(&message), json);
        assert_eq!(decode_client(json).unwrap(), message);
    }
}

#[test]
fn the_legacy_name_of_the_resume_point_is_accepted() {
    let text =
        r#"{"type":"subscribe","subscription":{"id":"a","sql":"x","options":{"from_seq_id":9}}}"#;
    let ClientMessage::Subscribe { subscription, .. } = decode_client(text).unwrap() else {
        panic!("not a subscribe");
    };
    assert_eq!(subscription.options.unwrap().from, Some(SeqId(9)));
}

#[test]
fn every_error_code_round_trips() {
    for code in LiveErrorCode::ALL {
        let json = serde_json::to_string(code).unwrap();
        assert_eq!(json, format!("\"{}\"", code.as_str()));
        assert_eq!(&serde_json::from_str::<LiveErrorCode>(&json).unwrap(), code);
    }
    assert_eq!(
        serde_json::from_str::<LiveErrorCode>("\"NEWER\"").unwrap(),
        LiveErrorCode::Unknown
    );
}

fn row() -> (RowEncoder, Vec<Value>) {
    let encoder = RowEncoder::new(["id", "bo\"dy", "score"]);
    let values = vec![
        Value::BigInt(i64::MAX),
        Value::Text("héllo \"x\"".into()),
        Value::Double(f64::NAN),
    ];
    (encoder, values)
}

fn written() -> Vec<u8> {
    let (encoder, values) = row();
    let mut out = Vec::new();
    encoder.append(&values, SeqId(5), &mut out);
    out
}

fn expected_row() -> Row {
    Row::from_json(
        r#"{"id":"9223372036854775807","bo\"dy":"héllo \"x\"","score":"NaN","_seq":"5"}"#,
    )
    .unwrap()
}

#[test]
fn encoded_batches_decode_as_messages() {
    let control = BatchControl::new(0, true, Some(SeqId(5)));
    let frame = batch_frame(&id("s\"1"), &written(), &control);
    assert_eq!(
        decode_server(&frame).unwrap(),
        ServerMessage::InitialDataBatch {
            subscription_id: id("s\"1"),
            rows: vec![expected_row()],
            batch_control: control,
        }
    );
}

#[test]
fn encoded_changes_decode_as_messages() {
    let row = written();
    let body = ChangeBody::new(&ChangeParts {
        change_type: ChangeType::Update,
        new: Some(&row),
        old: Some(&row),
        seq: SeqId(5),
        old_seq: Some(SeqId(4)),
        reason: Some(ChangeReason::EnteredFilter),
    });
    let frame = body.frame(&id("s"), false);
    let expected = Change {
        subscription_id: id("s"),
        change_type: ChangeType::Update,
        rows: Some(vec![expected_row()]),
        old_values: Some(vec![expected_row()]),
        seq: Some(SeqId(5)),
        old_seq: Some(SeqId(4)),
        reason: Some(ChangeReason::EnteredFilter),
    };
    assert_eq!(
        decode_server(&frame).unwrap(),
        ServerMessage::Change(expected)
    );
}

#[test]
fn server_messages_round_trip() {
    let ack = SubscriptionAck {
        subscription_id: id("s"),
        total_rows: 0,
        batch_control: BatchControl::new(0, true, None),
        schema: vec![Field {
            name: "price".into(),
            data_type: DataType::Decimal {
                precision: 10,
                scale: 2,
            },
            index: 0,
            flags: vec![],
            element_type: None,
        }],
        key: vec![KeyField {
            name: "id".into(),
            data_type: DataType::BigInt,
        }],
        order_by: vec![],
        limit: Some(3),
        ttl_ms: None,
        server_time_ms: Some(1),
        element_types: Some(crate::JsonText::checked(r#"{"ids":"BigInt"}"#)),
    };
    let messages = [
        ServerMessage::AuthSuccess(AuthSuccess::new(
            UserId::new("a").unwrap(),
            Role::Dba,
            Some("restored".into()),
        )),
        ServerMessage::SubscriptionAck(ack),
        ServerMessage::Resync {
            subscription_id: id("s"),
            reason: ResyncReason::SchemaChanged,
        },
        ServerMessage::Error(LiveError {
            hint: Some("y".into()),
            request_id: Some("r".into()),
            position: Some(crate::diagnostics::Position { line: 1, column: 2 }),
            ..LiveError::new(id("s"), LiveErrorCode::InvalidSql, "x".into())
        }),
        ServerMessage::Synced { id: 3 },
        ServerMessage::Progress {
            seqs: vec![(id("s"), SeqId(5))],
        },
        ServerMessage::Pong,
    ];
    for message in messages {
        let frame = encode_json(&message);
        assert_eq!(decode_server(&frame).unwrap(), message);
    }
}
