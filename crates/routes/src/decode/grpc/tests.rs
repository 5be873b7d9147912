use std::sync::LazyLock;

use approval_api::digest::sha256_hex;
use approval_fuzz::grpc::{SHOP, delimited, frame, gzip, order, varint};
use prost_reflect::MessageDescriptor;

use super::*;

pub(super) static ORDER: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let descriptors = Descriptors::parse(&SHOP).unwrap();
    descriptors.method("/shop.v1.Orders/Delete").unwrap().input()
});

pub(super) fn decoded(message: &[u8], read: &[&str]) -> Result<Decoded, String> {
    let read: Vec<Vec<String>> = read.iter().map(|path| names(path)).collect();
    decode(&ORDER, message, &read, &|bytes: &[u8]| sha256_hex(bytes), &|_, text| Ok(text))
}

fn names(path: &str) -> Vec<String> {
    path.split('/').map(str::to_owned).collect()
}

fn json(message: &[u8]) -> String {
    decoded(message, &[]).unwrap().json.get().to_owned()
}

fn any(url: &str, value: &[u8]) -> Vec<u8> {
    delimited(13, &[delimited(1, url.as_bytes()), delimited(2, value)].concat())
}

#[test]
fn values_keep_their_names_and_all_their_digits() {
    for (text, expected) in [
        ("", "{}"),
        ("request_id: 'r'", r#"{"request_id":"r"}"#),
        ("count: -1", r#"{"count":-1}"#),
        ("amount: -9223372036854775808", r#"{"amount":-9223372036854775808}"#),
        ("serial: 18446744073709551615", r#"{"serial":18446744073709551615}"#),
        ("offset: -9007199254740993", r#"{"offset":-9007199254740993}"#),
        ("crc: 4294967295 time: -2", r#"{"crc":4294967295,"time":-2}"#),
        ("ratio: 0.1 weight: -inf", r#"{"ratio":0.1,"weight":"-inf"}"#),
        ("mode: MODE_PURGE", r#"{"mode":"MODE_PURGE"}"#),
        ("steps: [-1, 2]", r#"{"steps":[-1,2]}"#),
        ("items {} items { all: true }", r#"{"items":[{},{"all":true}]}"#),
        ("labels { key: 'a' value: '' }", r#"{"labels":{"a":""}}"#),
        ("children { key: -1 value {} }", r#"{"children":{"-1":{}}}"#),
        ("dry_run: false", r#"{"dry_run":false}"#),
        ("parent {}", r#"{"parent":{}}"#),
    ] {
        assert_eq!(json(&order(text)), expected, "{text}");
    }
}

#[test]
fn bytes_read_as_text_and_no_text_reads_as_other_bytes() {
    for (key, expected) in [
        ("/prod/é".as_bytes(), "/prod/é"),
        (&b"/prod/\xff"[..], r"/prod/\xff"),
        (&br"/prod/\xff"[..], r"/prod/\x5cxff"),
        (&br"C:\temp"[..], r"C:\temp"),
    ] {
        assert_eq!(json(&delimited(2, key)), serde_json::json!({ "key": expected }).to_string());
    }
}

#[test]
fn order_of_fields_and_map_entries_and_packing_do_not_matter() {
    let [a, b] = ["a", "b"].map(|key| order(&format!("labels {{ key: '{key}' value: 'x' }}")));
    let one = [a.clone(), b.clone(), order("id: '1' steps: [1, 2]")].concat();
    let other = [varint(10, 2), b, order("id: '1'"), a, varint(10, 4)].concat();
    assert_eq!(json(&one), json(&other));
}

#[test]
fn field_that_is_read_gets_its_default_unless_it_tracks_presence() {
    let read = ["force", "mode", "steps", "dry_run", "all", "parent/force", "items/1/count"];
    let found = decoded(&order("items {} items {}"), &read).unwrap();
    let expected =
        r#"{"force":false,"items":[{},{"count":0}],"mode":"MODE_UNSPECIFIED","steps":[]}"#;
    assert_eq!(found.json.get(), expected);
}

#[test]
fn any_of_a_known_type_is_decoded() {
    let found = decoded(&any("x/shop.v1.Order", &order("id: '1'")), &[]).unwrap();
    assert_eq!(found.json.get(), r#"{"detail":{"type_url":"x/shop.v1.Order","value":{"id":"1"}}}"#);
    assert!(found.unknown.is_empty());
}

#[test]
fn unknown_content_is_reported_and_covered() {
    let name = order("name: 'a'");

    for (one, other, expected) in [
        (varint(99, 1), varint(99, 2), "field 99 of shop.v1.Order"),
        (delimited(12, &varint(99, 1)), delimited(12, &varint(98, 1)), "field 99 of shop.v1.Order"),
        (
            [name.clone(), varint(99, 1)].concat(),
            [varint(99, 1), name].concat(),
            "field 99 of shop.v1.Order",
        ),
        (any("x/other.Type", b"secret"), any("x/other.Type", b"other"), "the type of an Any"),
        (varint(8, 7), varint(8, 8), "a value of shop.v1.Mode"),
    ] {
        let unknown: Vec<_> = decoded(&one, &[]).unwrap().unknown.into_iter().collect();
        assert_eq!(unknown, [expected]);
        assert_ne!(json(&one), json(&other), "{expected}");
        assert!(!json(&one).contains("secret"));
    }
}

#[test]
fn message_that_backends_may_read_differently_is_refused() {
    let twice = |text: &str| order(text).repeat(2);
    let nested = |levels: usize| (0..levels).fold(Vec::new(), |inner, _| delimited(12, &inner));

    assert!(decoded(&nested(29), &[]).is_ok());

    for (message, expected) in [
        (twice("id: 'a'"), "the field shop.v1.Order.id twice"),
        (twice("parent {}"), "the field shop.v1.Order.parent twice"),
        (any("x/shop.v1.Order", &twice("id: 'a'")), "the field shop.v1.Order.id twice"),
        ([order("name: 'a'"), order("all: true")].concat(), "two members of the oneof"),
        (twice("labels { key: 'a' value: 'b' }"), "a key twice in the map"),
        ([delimited(20, &[]), delimited(20, &varint(1, 0))].concat(), "a key twice in the map"),
        (delimited(9, &delimited(1, b"a").repeat(2)), "a repeated or an unknown field"),
        (delimited(13, &varint(3, 1)), "a repeated or an unknown field"),
        (varint(3, 2), "the type of shop.v1.Order.force"),
        (varint(5, 1 << 32), "the type of shop.v1.Order.count"),
        (varint(21, 1 << 32), "the type of shop.v1.Order.size"),
        (varint(10, 1 << 32), "the type of shop.v1.Order.steps"),
        (varint(8, 1 << 32), "the type of shop.v1.Order.mode"),
        (varint(1, 1), "the type of shop.v1.Order.id"),
        (varint(9, 1), "the type of shop.v1.Order.labels"),
        (delimited(5, &[1]), "the type of shop.v1.Order.count"),
        (delimited(1, b"\xff"), "the type of shop.v1.Order.id"),
        (order("id: 'abc'")[..3].to_vec(), "is not valid protobuf"),
        (varint(0, 1), "is not valid protobuf"),
        (vec![0x0b, 0x0c], "has a group"),
        (nested(30), "more than 30 levels"),
        (delimited(10, &vec![0; 65_537]), "more than 65536 values"),
    ] {
        let error = decoded(&message, &[]).expect_err(expected);
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn body_must_be_one_message_within_the_limit() {
    let read = |body: &[u8], encoding| only_message(body, encoding, 4).map(|one| one.to_vec());

    assert_eq!(read(&frame(0, b"abc"), Encoding::Gzip), Ok(b"abc".to_vec()));
    assert_eq!(read(&frame(1, &gzip(b"abcd")), Encoding::Gzip), Ok(b"abcd".to_vec()));
    assert!(read(&frame(1, &gzip(b"a")), Encoding::Identity).is_err());

    for (body, expected) in [
        (Vec::new(), "one complete gRPC frame"),
        (frame(0, b"abc")[..7].to_vec(), "one complete gRPC frame"),
        (frame(0, b"").repeat(2), "one complete gRPC frame"),
        (frame(2, b""), "one complete gRPC frame"),
        (frame(1, &gzip(b"abcde")), "more than 4 bytes"),
        (frame(1, &gzip(b"a").repeat(2)), "one gzip member"),
        (frame(1, &gzip(b"a")[..15]), "one gzip member"),
    ] {
        let error = read(&body, Encoding::Gzip).expect_err(expected);
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn method_knows_the_paths_into_its_request() {
    let descriptors = Descriptors::parse(&SHOP).unwrap();
    let method = descriptors.method("/shop.v1.Orders/Delete").unwrap();
    for path in ["id", "items", "items/0/id", "labels/a", "children/1/id", "detail/value/x"] {
        assert!(method.has_field(&names(path)), "{path}");
    }
    for path in ["requestId", "id/x", "items/id", "labels/a/b", "children/1/x", "detail/id"] {
        assert!(!method.has_field(&names(path)), "{path}");
    }
}
