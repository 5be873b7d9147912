use super::*;

#[test]
fn decompression_stops_at_the_request_limit() {
    let compress = |bytes: usize| {
        let mut writer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut writer, &vec![b' '; bytes]).unwrap();
        writer.finish().unwrap()
    };
    let slot = CallSlot::example();
    assert_eq!(decompress(&compress(500), &slot).unwrap().len(), 500);
    assert!(decompress(&compress(MAX_REQUEST_BYTES + 1), &slot).is_err());
    assert!(decompress(b"{}", &slot).is_err());
}

#[test]
fn compressed_request_counts_with_its_decompressed_size() {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    io::Write::write_all(&mut encoder, &[0; 10_000]).unwrap();
    let body = framed(1, &encoder.finish().unwrap());

    let protocol = Protocol { codec: Codec::Grpc, is_compressed: true };
    assert!(protocol.is_larger_than(&body, 9_999));
    assert!(!protocol.is_larger_than(&body, 10_000));
}
