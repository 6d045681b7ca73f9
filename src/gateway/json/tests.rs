use super::Dialect::{Jsonpb, Protojson};
use super::{Scanned, Scanner, read, write, write_plain};
use crate::gateway::schema::{Message, route};
use proptest::prelude::*;
use prost::Message as _;
use rpc::compare::{CompareResult, CompareTarget, TargetUnion};
use rusd_pb::etcdserverpb as rpc;

fn wire(schema: &Message, text: &str) -> Result<Vec<u8>, String> {
    let scanner = Scanner::whole(text.as_bytes())?;
    let mut wire = Vec::new();
    read(Jsonpb, schema, scanner.tape(text.as_bytes()), &mut wire)?;
    Ok(wire)
}

fn input(path: &str) -> &'static Message {
    route(path).unwrap().input
}

/// What a request says, written down again.
fn again(path: &str, text: &str) -> Result<String, String> {
    let mut json = String::new();
    write(input(path), &wire(input(path), text)?, &mut json).unwrap();
    Ok(json)
}

#[test]
fn requests_become_what_prost_reads() {
    let text = r#"{"success":[{"requestPut":{"key":"aw==","lease":"-7","prev_kv":true}}],
        "compare":[{"target":"CREATE","result":3,"createRevision":0,"key":[107]}]}"#;
    let read = rpc::TxnRequest::decode(&wire(input("/v3/kv/txn"), text).unwrap()[..]).unwrap();
    let put = rpc::PutRequest { key: "k".into(), lease: -7, prev_kv: true, ..<_>::default() };
    let compare = rpc::Compare {
        result: CompareResult::NotEqual as i32,
        target: CompareTarget::Create as i32,
        key: "k".into(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..<_>::default()
    };
    let put = rpc::RequestOp { request: Some(rpc::request_op::Request::RequestPut(put)) };
    let txn = rpc::TxnRequest { compare: vec![compare], success: vec![put], failure: vec![] };
    assert_eq!(read, txn);
}

#[test]
fn values_in_all_their_forms() {
    let long = "x".repeat(300);
    for (path, text, said) in [
        ("/v3/kv/put", r#"{"value":"dg==","key":"aw=="}"#, r#"{"key":"aw==","value":"dg=="}"#),
        ("/v3/kv/put", r#"{"lease":5,"prevKv":true}"#, r#"{"lease":"5","prev_kv":true}"#),
        ("/v3/kv/put", r#"{"prevKv":true,"prev_kv":false}"#, r#"{"prev_kv":true}"#),
        ("/v3/kv/put", r#"{"key":"aw==","key":"ag==","x":[{}]}"#, r#"{"key":"ag=="}"#),
        ("/v3/kv/put", r#"{"key":"-_8=","value":"+/8="}"#, r#"{"key":"+/8=","value":"+/8="}"#),
        ("/v3/kv/put", r#"{"key":null,"lease":"null"}"#, "{}"),
        ("/v3/kv/put", "null", "{}"),
        ("/v3/kv/range", r#"{"sort_order":"NONE","limit":0}"#, "{}"),
        ("/v3/kv/range", r#"{"sort_order":2}"#, r#"{"sort_order":"DESCEND"}"#),
        ("/v3/kv/range", r#"{"sort_order":9}"#, r#"{"sort_order":9}"#),
        ("/v3/kv/txn", r#"{"success":[null,{}]}"#, r#"{"success":[{},{}]}"#),
        (
            "/v3/auth/user/add",
            r#"{"name":"<\u0000\n\ud83d\ude00\ud83dx\"/","options":{}}"#,
            "{\"name\":\"\\u003c\\u0000\\n\u{1f600}\u{fffd}x\\\"/\",\"options\":{}}",
        ),
        (
            "/v3/auth/role/grant",
            &format!(r#"{{"perm":{{"permType":"WRITE","key":""}},"name":"{long}"}}"#),
            &format!(r#"{{"name":"{long}","perm":{{"permType":"WRITE"}}}}"#),
        ),
        (
            "/v3/watch",
            r#"{"create_request":{"filters":["NOPUT",1]}}"#,
            r#"{"create_request":{"filters":["NOPUT","NODELETE"]}}"#,
        ),
    ] {
        assert_eq!(again(path, text).as_deref(), Ok(said), "{text}");
    }
}

#[test]
fn refusals_are_gos() {
    for (text, why) in [
        (r#"{"key":"a"}"#, "illegal base64 data at input byte 0"),
        (r#"{"key":"YQ"}"#, "illegal base64 data at input byte 0"),
        (r#"{"key":"-_8"}"#, "illegal base64 data at input byte 0"),
        (r#"{"key":"YQ="}"#, "illegal base64 data at input byte 3"),
        (r#"{"key":"YQ=a"}"#, "illegal base64 data at input byte 2"),
        (r#"{"key":"YQ==YQ=="}"#, "illegal base64 data at input byte 4"),
        (r#"{"key":"Y Q="}"#, "illegal base64 data at input byte 1"),
        (r#"{"key":"YWJjZ"}"#, "illegal base64 data at input byte 4"),
        (r#"{"key":1}"#, "json: cannot unmarshal number into Go value of type []uint8"),
        (r#"{"key":[300]}"#, "json: cannot unmarshal number 300 into Go value of type uint8"),
        (r#"{"lease":1.5}"#, "json: cannot unmarshal number 1.5 into Go value of type int64"),
        (r#"{"lease":""}"#, "unexpected end of JSON input"),
        (r#"{"lease":"a"}"#, "invalid character 'a' looking for beginning of value"),
        (r#"{"lease":"1a"}"#, "invalid character 'a' after top-level value"),
        (r#"{"prev_kv":1}"#, "json: cannot unmarshal number into Go value of type bool"),
        ("[]", "json: cannot unmarshal array into Go value of type map[string]json.RawMessage"),
        (r#"{"key":}"#, "invalid character '}' looking for beginning of value"),
        (r#"{"key" 1}"#, "invalid character '1' after object key"),
        (r#"{"a":1 "b":2}"#, "invalid character '\"' after object key:value pair"),
        (r#"{"a":[1 2]}"#, "invalid character '2' after array element"),
        ("{a", "invalid character 'a' looking for beginning of object key string"),
        ("{\"a\":\"\n", r"invalid character '\n' in string literal"),
        (r#"{"a":"\x"#, "invalid character 'x' in string escape code"),
        (r#"{"a":"\u00g"#, r"invalid character 'g' in \u hexadecimal character escape"),
        ("-a", "invalid character 'a' in numeric literal"),
        ("nil", "invalid character 'i' in literal null (expecting 'u')"),
    ] {
        assert_eq!(again("/v3/kv/put", text), Err(why.to_owned()), "{text}");
    }
}

/// What a request says since 3.6, written down again.
fn strictly(path: &str, text: &str) -> Result<String, String> {
    let scanner = Scanner::whole(text.as_bytes()).unwrap();
    let (mut wire, mut json) = (Vec::new(), String::new());
    read(Protojson, input(path), scanner.tape(text.as_bytes()), &mut wire)?;
    write_plain(input(path), &wire, &mut json).unwrap();
    Ok(json)
}

/// As etcd 3.6.17 reads them.
#[test]
fn values_in_all_their_forms_since_3_6() {
    for (path, text, said) in [
        ("/v3/kv/put", r#"{"value":"dg==","key":"aw"}"#, r#"{"key":"aw==","value":"dg=="}"#),
        ("/v3/kv/put", r#"{"key":"-_8","value":"+/8="}"#, r#"{"key":"+/8=","value":"+/8="}"#),
        ("/v3/kv/put", r#"{"lease":1.0,"prevKv":true}"#, r#"{"lease":"1","prev_kv":true}"#),
        ("/v3/kv/put", r#"{"lease":1e3}"#, r#"{"lease":"1000"}"#),
        ("/v3/kv/put", r#"{"lease":"-1200e-2"}"#, r#"{"lease":"-12"}"#),
        ("/v3/kv/put", r#"{"lease":0.0e99,"key":null,"x":[{"key":null}]}"#, "{}"),
        (
            "/v3/kv/range",
            r#"{"sort_order":"descend","sort_target":1}"#,
            r#"{"sort_target":"VERSION"}"#,
        ),
        (
            "/v3/watch",
            r#"{"create_request":{"filters":["NONE",1]}}"#,
            r#"{"create_request":{"filters":["NODELETE"]}}"#,
        ),
        ("/v3/auth/user/add", r#"{"name":"<\ud83d\ude00\/\n"}"#, "{\"name\":\"<\u{1f600}/\\n\"}"),
    ] {
        assert_eq!(strictly(path, text).as_deref(), Ok(said), "{text}");
    }
}

/// In the words of etcd 3.6.17.
#[test]
fn refusals_since_3_6() {
    let put = |text: &str| strictly("/v3/kv/put", text);
    for (text, why) in [
        (r#"{"prevKv":true,"prev_kv":false}"#, r#"(line 1:16): duplicate field "prev_kv""#),
        (r#"{"lease":""}"#, r#"(line 1:10): invalid value for int64 field lease: """#),
        (r#"{"lease":" 1"}"#, r#"(line 1:10): invalid value for int64 field lease: " 1""#),
        (r#"{"lease":1.5}"#, "(line 1:10): invalid value for int64 field lease: 1.5"),
        (
            r#"{"lease":9223372036854775808}"#,
            "(line 1:10): invalid value for int64 field lease: 9223372036854775808",
        ),
        (
            r#"{"lease":1e999999999}"#,
            "(line 1:10): invalid value for int64 field lease: 1e999999999",
        ),
        (
            r#"{"lease":1.5e-2147483648}"#,
            "(line 1:10): invalid value for int64 field lease: 1.5e-2147483648",
        ),
        (r#"{"lease":{}}"#, "(line 1:10): invalid value for int64 field lease: {"),
        ("{\"a\":\"ä\",\n \"prev_kv\":1}", "(line 2:12): invalid value for bool field prevKv: 1"),
        (r#"{"key":[97]}"#, "(line 1:8): invalid value for bytes field key: ["),
        (r#"{"key":"YQ="}"#, r#"(line 1:8): invalid value for bytes field key: "YQ=""#),
        (r#"{"key":"YWI=\n"}"#, r#"(line 1:8): invalid value for bytes field key: "YWI=\n""#),
        ("null", "syntax error (line 1:1): unexpected token null"),
        ("[]", "syntax error (line 1:1): unexpected token ["),
        (
            r#"{"x":"\ud83dx","pa":1}"#,
            r#"syntax error (line 1:6): invalid escape code "x\",\"pa" in string"#,
        ),
    ] {
        assert_eq!(put(text), Err(format!("proto: {why}")), "{text}");
    }
    for (text, why) in [
        (r#"{"success":[null]}"#, "syntax error (line 1:13): unexpected token null"),
        (r#"{"success":"x"}"#, r#"syntax error (line 1:12): unexpected token "x""#),
        (
            r#"{"success":[{"request_put":{},"requestRange":{}}]}"#,
            concat!(
                r#"(line 1:31): error parsing "requestRange", oneof "#,
                "etcdserverpb.RequestOp.request is already set"
            ),
        ),
    ] {
        assert_eq!(strictly("/v3/kv/txn", text), Err(format!("proto: {why}")), "{text}");
    }
    let text = b"{\"a\":\"\xff\"}";
    let scanner = Scanner::whole(text).unwrap();
    let why =
        read(Protojson, input("/v3/kv/put"), scanner.tape(text), &mut Vec::new()).unwrap_err();
    assert_eq!(why, "proto: syntax error (line 1:6): invalid UTF-8 in string");
}

#[test]
fn nothing_recurses() {
    let deep = |levels| format!(r#"{{"a":{}{}}}"#, "[".repeat(levels), "]".repeat(levels));
    assert_eq!(again("/v3/kv/put", &deep(9_999)).as_deref(), Ok("{}"));
    let why = "invalid character '[' exceeded max depth";
    assert_eq!(again("/v3/kv/put", &deep(10_000)), Err(why.to_owned()));
    let nested = r#"{"success":[{"request_txn":"#.repeat(200) + "{}" + &"}]}".repeat(200);
    assert!(again("/v3/kv/txn", &nested).is_err());
}

proptest! {
    /// Against a reader that knows the whole text, in pieces of any size.
    #[test]
    fn what_is_json_is_found(
        text in r#"[\[\]{}:," 0-9eE.+\-a"truefalsn\\]{0,24}"#,
        step in 1..9usize,
    ) {
        let mut whole = serde_json::Deserializer::from_str(&text)
            .into_iter::<serde::de::IgnoredAny>();
        let expected = whole.next();
        let mut scanner = Scanner::default();
        let mut found = Ok(Scanned::Nothing);
        for end in (0..text.len()).step_by(step).chain([text.len()]) {
            found = scanner.scan(&text.as_bytes()[..end], end == text.len());
            if !matches!(found, Ok(Scanned::Part | Scanned::Nothing)) {
                break;
            }
        }
        match expected {
            None => prop_assert_eq!(found, Ok(Scanned::Nothing)),
            Some(Ok(_)) => prop_assert!(matches!(found, Ok(Scanned::Value { .. })), "{:?}", found),
            // It also wants a space behind a number or a word.
            Some(Err(_)) if matches!(found, Ok(Scanned::Value { .. })) => {}
            Some(Err(_)) => prop_assert!(!matches!(found, Ok(Scanned::Nothing)), "{:?}", found),
        }
    }

    #[test]
    fn any_bytes_are_refused_or_read(text: Vec<u8>, wire: Vec<u8>) {
        let schema = input("/v3/kv/txn");
        if let Ok(scanner) = Scanner::whole(&text) {
            let _ = read(Jsonpb, schema, scanner.tape(&text), &mut Vec::new());
            let _ = read(Protojson, schema, scanner.tape(&text), &mut Vec::new());
        }
        let _ = write(schema, &wire, &mut String::new());
    }
}
