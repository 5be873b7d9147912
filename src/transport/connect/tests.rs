use super::*;

#[test]
fn a_timeout_keeps_its_length() {
    for (sent, expected) in [
        ("1500", Some("1500m")),
        ("99999999", Some("99999999m")),
        ("9999999999", Some("9999999S")),
        ("12345678901", None),
        ("+5", None),
        ("", None),
    ] {
        let read = timeout(&HeaderValue::from_static(sent));
        assert_eq!(read.as_ref().map(|value| value.to_str().expect("text")), expected, "{sent}");
    }
}

#[test]
fn what_is_packed_small_is_not_unpacked_beyond_the_limit() {
    let pack = |bytes: usize| {
        let mut writer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut writer, &vec![b' '; bytes]).expect("written");
        writer.finish().expect("packed")
    };
    let slot = CallSlot::example();
    assert_eq!(unpacked(&pack(500), &slot).expect("unpacked").len(), 500);
    assert!(unpacked(&pack(REQUEST_BYTES + 1), &slot).is_err());
    assert!(unpacked(b"{}", &slot).is_err());
}
