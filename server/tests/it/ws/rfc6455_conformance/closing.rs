//! Autobahn section 7: the close handshake.

use super::{Case, ExpectedClose, PING_JSON, PROTOCOL_ERROR, hex, run};
use crate::ws::raw_client::{CLOSE, CONTINUATION, Frame, PING, TEXT};

const ECHOED: [u16; 13] = [
    1000, 1001, 1002, 1003, 1007, 1008, 1009, 1010, 1011, 3000, 3999, 4000, 4999,
];

/// Close codes that must not appear on the wire, are reserved or are out of range.
const INVALID_CODES: [u16; 13] = [
    0, 999, 1004, 1005, 1006, 1015, 1016, 1100, 2000, 2999, 5000, 65_534, 65_535,
];

const NORMAL: ExpectedClose = ExpectedClose::Closed(Some(1000));

fn close() -> Frame {
    Frame::close(1000, "")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_7_closing() {
    let ping = Frame::new(TEXT, PING_JSON);
    let (first_fragment, last_fragment) = (
        Frame::new(TEXT, "fragment1").more(),
        Frame::new(CONTINUATION, "fragment2"),
    );
    let cases = vec![
        Case::new("7.1.1").ping(100).frame(&close()).ends(NORMAL),
        Case::new("7.1.2")
            .frames([&close(), &close()])
            .in_one_write()
            .ends(NORMAL),
        Case::new("7.1.3")
            .frames([&close(), &Frame::new(PING, "")])
            .in_one_write()
            .ends(NORMAL),
        Case::new("7.1.4")
            .frames([&close(), &ping])
            .in_one_write()
            .ends(NORMAL),
        Case::new("7.1.5")
            .frames([&first_fragment, &close(), &last_fragment])
            .in_one_write()
            .ends(NORMAL),
        Case::new("7.1.6")
            .ping(262_144)
            .ping(100)
            .frame(&close())
            .frame(&Frame::new(PING, ""))
            .ends(NORMAL),
        Case::new("7.3.1")
            .frame(&Frame::new(CLOSE, ""))
            .ends(ExpectedClose::Closed(None)),
        Case::new("7.3.2")
            .frame(&Frame::new(CLOSE, "a"))
            .ends(PROTOCOL_ERROR),
        Case::new("7.3.3").frame(&close()).ends(NORMAL),
        Case::new("7.3.4")
            .frame(&Frame::close(1000, "Hello World!"))
            .ends(NORMAL),
        Case::new("7.3.5")
            .frame(&Frame::close(1000, "*".repeat(123)))
            .ends(NORMAL),
        Case::new("7.3.6")
            .frame(&Frame::close(1000, "*".repeat(124)))
            .ends(PROTOCOL_ERROR),
        Case::new("a close byte by byte")
            .frame(&Frame::close(1000, "Hello World!"))
            .in_chunks(1)
            .ends(NORMAL),
    ];
    println!("{} cases", run(cases).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn autobahn_7_close_codes() {
    let mut cases = Vec::new();
    for code in ECHOED {
        let case = |how: &str| Case::new(format!("7.7 code {code} {how}"));
        cases.extend(
            [
                case("alone").frame(&Frame::close(code, "")),
                case("with a reason").frame(&Frame::close(code, "a reason")),
            ]
            .map(|case| case.ends(ExpectedClose::Closed(Some(code)))),
        );
    }
    for code in INVALID_CODES {
        let case = |how: &str| Case::new(format!("7.9 and 7.13 code {code} {how}"));
        cases.extend(
            [
                case("alone").frame(&Frame::close(code, "")),
                case("with a reason").frame(&Frame::close(code, "a reason")),
            ]
            .map(|case| case.ends(PROTOCOL_ERROR)),
        );
    }
    for reason in [
        &b"\xce\xba\xe1\xbd\xb9\xed\xa0\x80edited"[..],
        b"\xff",
        b"\xc3",
    ] {
        let case = Case::new(format!("7.5.1 reason {}", hex(reason)));
        // Either code is correct: the reason is not UTF-8, and the frame is malformed.
        cases.push(
            case.frame(&Frame::close(1000, reason))
                .ends(ExpectedClose::Failed(&[1007, 1002])),
        );
    }
    println!("{} cases", run(cases).await);
}
