//! Reads text files as editors and shells save them: UTF-8, or UTF-16 with a byte order mark, which
//! Windows PowerShell's `>` writes.

use std::{borrow::Cow, fs, io, path::Path};

/// Reads a text file. A byte order mark is not part of the text.
///
/// # Errors
///
/// If the file cannot be read, and as for [`decode`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?).map(Cow::into_owned)
}

/// Decodes the content of a text file.
///
/// # Errors
///
/// [`io::ErrorKind::InvalidData`] if any byte is malformed. The error never quotes the content.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    match decode_leniently(bytes) {
        (text, false) => Ok(text),
        (_, true) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8",
        )),
    }
}

/// Whether a file that starts with these bytes is read as UTF-16, so appending UTF-8 corrupts it.
pub fn is_utf16(start: &[u8]) -> bool {
    matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// Decodes a PEM file, which may have been joined from several files. Parsers silently skip a
/// section whose `BEGIN` doesn't start its line, as after a byte order mark or a missing newline.
///
/// The text between the sections can have any encoding (RFC 7468 section 2). A malformed byte
/// within a section still fails its Base64.
pub fn decode_pem(bytes: &[u8]) -> String {
    let (text, _) = decode_leniently(bytes);
    text.replace("\u{feff}-----BEGIN", "\n-----BEGIN")
        .replace("----------BEGIN", "-----\n-----BEGIN")
}

/// The text, and whether malformed bytes were replaced.
fn decode_leniently(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    (text, is_malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_removed() {
        for bytes in [
            &b"Zo\xc3\xab"[..],
            b"\xef\xbb\xbfZo\xc3\xab",
            b"\xff\xfeZ\0o\0\xeb\0",
            b"\xfe\xff\0Z\0o\0\xeb",
        ] {
            assert_eq!(decode(bytes).unwrap(), "Zoë");
        }
    }

    #[test]
    fn malformed_text_is_refused_without_quoting_it() {
        for bytes in [&b"s3cret\xeb"[..], b"\xff\xfes\0\x3d\xd8"] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains("save it as UTF-8") && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn pem_section_that_is_commented_out_stays_so() {
        let commented = "# -----BEGIN CERTIFICATE-----\n";
        assert_eq!(decode_pem(commented.as_bytes()), commented);
    }
}

#[cfg(test)]
mod fuzz_tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::decode;

    /// Byte order marks, characters in each encoding, and halves of characters.
    const PIECES: &[&[u8]] = &[
        b"\xef\xbb\xbf",
        b"\xff\xfe",
        b"\xfe\xff",
        b"a",
        b"a\0",
        b"\0a",
        b"\xc3\xab",
        b"\xc3",
        b"\x3d\xd8",
        b"\x00\xde",
        b"\xd8\x3d",
        b"\xde\x00",
    ];

    /// Decodes with the standard library alone.
    fn reference(bytes: &[u8]) -> Option<String> {
        let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
            let (pairs, rest) = bytes.as_chunks::<2>();
            let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
            String::from_utf16(&units).ok().filter(|_| rest.is_empty())
        };
        match bytes {
            [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
            [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
            [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
        }
    }

    proptest! {
        #[test]
        fn text_is_the_same_in_every_encoding(characters in vec(any::<char>(), 0..20)) {
            let text: String = characters.into_iter().collect();
            let marked = format!("\u{feff}{text}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();

            for bytes in [marked.into_bytes(), little, big] {
                prop_assert_eq!(decode(&bytes).unwrap(), text.as_str());
            }
        }

        #[test]
        fn malformed_bytes_are_refused_and_never_replaced(pieces in vec(select(PIECES), 0..6)) {
            let bytes = pieces.concat();
            prop_assert_eq!(decode(&bytes).ok().map(String::from), reference(&bytes));
        }
    }
}
