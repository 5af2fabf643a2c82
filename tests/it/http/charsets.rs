//! A string is decoded exactly or refused, so that a caller gets only the lock that it names.

use serde_json::json;

use crate::support::{TestRequest, TestRouter};

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";
const MULTIPART: &str = "multipart/form-data; boundary=x";

/// Returns a part of a multipart form. An empty `charset` means that the part states none.
fn part(name: &str, charset: &str, value: &[u8]) -> Vec<u8> {
    let mut head = format!("--x\r\nContent-Disposition: form-data; name=\"{name}\"\r\n");
    if !charset.is_empty() {
        head += &format!("Content-Type: text/plain; charset={charset}\r\n");
    }
    [head.as_bytes(), b"\r\n", value, b"\r\n"].concat()
}

fn multipart<'a>(gateway: &'a TestRouter, parts: &[Vec<u8>]) -> TestRequest<'a> {
    let body = [parts.concat(), b"--x--\r\n".to_vec()].concat();
    let request = gateway.post("/locks").header("Content-Type", MULTIPART);
    request.body(body)
}

fn stating<'a>(gateway: &'a TestRouter, kind: &str, charset: &str, body: &str) -> TestRequest<'a> {
    let kind = format!("{kind}; charset={charset}");
    let request = gateway.post("/locks").header("Content-Type", kind);
    request.body(body.to_owned())
}

async fn assert_locks(gateway: &TestRouter, request: TestRequest<'_>, key: &str) {
    let grant = request.ok().await;
    assert_eq!(grant["keys"], json!([key]));
    let target = format!("/locks?key={}", key.replace('ü', "%C3%BC"));
    gateway.release(&target, &grant).await;
}

async fn assert_refused(request: TestRequest<'_>, words: &str) {
    let problem = request.problem(400, "invalid_request").await;
    problem.assert_detail(words, "a body that cannot be decoded");
}

#[tokio::test]
async fn a_part_is_decoded_by_its_stated_charset() {
    let gateway = TestRouter::embedded().await;
    let table: [(&str, &[u8], &str); 8] = [
        ("", b"b\xc3\xbcro", "büro"),
        ("", b"\xef\xbb\xbfb\xc3\xbcro", "büro"),
        ("UTF_8", b"b\xc3\xbcro", "büro"),
        ("ISO-8859-1", b"b\xfcro", "büro"),
        ("\"latin1\"", b"b\xfcro", "büro"),
        ("utf-16le", b"b\0\xfc\0r\0o\0", "büro"),
        ("us-ascii", b"office", "office"),
        ("cp850", b"office", "office"),
    ];
    for (charset, value, key) in table {
        let request = multipart(&gateway, &[part("keys", charset, value)]);
        assert_locks(&gateway, request, key).await;
    }
    let parts = [
        part("keys", "", b"b\xfcro"),
        part("_charset_", "", b"windows-1252"),
    ];
    assert_locks(&gateway, multipart(&gateway, &parts), "büro").await;
}

#[tokio::test]
async fn a_part_that_cannot_be_decoded_exactly_is_refused() {
    let gateway = TestRouter::embedded().await;
    let table: [(&str, &[u8], &str); 7] = [
        ("", b"b\xfcro", "the part \"keys\": it is not UTF-8; send"),
        ("utf-8", b"b\xfcro", "not valid in the stated charset"),
        (
            "us-ascii",
            b"b\xc3\xbcro",
            "not valid in the stated charset",
        ),
        ("shift_jis", b"b\x81", "not valid in the stated charset"),
        ("cp850", b"b\x81ro", "\"cp850\" is not supported"),
        ("cp850", b"b\xc3\xbcro", "\"cp850\" is not supported"),
        ("utf-7", b"b+APw-ro", "\"utf-7\" is not supported"),
    ];
    for (charset, value, words) in table {
        let request = multipart(&gateway, &[part("keys", charset, value)]);
        assert_refused(request, words).await;
    }
    let owner = [part("keys", "", b"a"), part("owner", "", b"J\xf6rg")];
    assert_refused(multipart(&gateway, &owner), "the part \"owner\"").await;
    let name = b"--x\r\nContent-Disposition: form-data; name=\"\xfc\"\r\n\r\na\r\n";
    assert_refused(multipart(&gateway, &[name.to_vec()]), "the name of a part").await;
    let base64 = part(
        "keys",
        "utf-8\r\nContent-Transfer-Encoding: base64",
        b"YQ==",
    );
    assert_refused(multipart(&gateway, &[base64]), "Content-Transfer-Encoding").await;
    assert_eq!(gateway.get("/locks").ok().await["locks"], json!([]));
}

#[tokio::test]
async fn json_and_forms_are_refused_if_their_charset_gives_them_another_meaning() {
    let gateway = TestRouter::embedded().await;
    for (kind, charset, body, key) in [
        (FORM, "ISO-8859-1", "keys=office", "office"),
        (FORM, "ISO-8859-1", "keys=b%C3%BCro", "büro"),
        (FORM, "GBK", "keys=office", "office"),
        (JSON, "us-ascii", r#"{"keys":"office"}"#, "office"),
        (JSON, "UTF8", r#"{"keys":"büro"}"#, "büro"),
        (JSON, "GBK", r#"{"keys":"b\u00fcro"}"#, "büro"),
    ] {
        assert_locks(&gateway, stating(&gateway, kind, charset, body), key).await;
    }
    for (kind, charset, body, words) in [
        (
            FORM,
            "ISO-8859-1",
            "keys=b%FCro",
            "UTF-8 first (option \"keys\")",
        ),
        (FORM, "GBK", "keys=b%C3%BCro", "\"GBK\" is not supported"),
        (
            JSON,
            "GBK",
            r#"{"keys":"büro"}"#,
            "\"GBK\" is not supported",
        ),
        (JSON, "utf-16le", "{\0}\0", "it is not UTF-8"),
        (JSON, "utf-8", r#"{"keys":"b\ud800"}"#, "it is not JSON"),
    ] {
        assert_refused(stating(&gateway, kind, charset, body), words).await;
    }
}

#[tokio::test]
async fn json_with_a_byte_order_mark_reads_like_utf_8() {
    let gateway = TestRouter::embedded().await;
    let json = "\u{feff}{\"keys\":\"büro\"}\r\n";
    let utf_16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(json.encode_utf16().flat_map(bytes));
    for (kind, body) in [
        (JSON, json.into()),
        (JSON, utf_16(u16::to_le_bytes)),
        (FORM, utf_16(u16::to_le_bytes)),
        ("application/json; charset=utf-16", utf_16(u16::to_be_bytes)),
    ] {
        let request = gateway.post("/locks").header("Content-Type", kind);
        assert_locks(&gateway, request.body(body), "büro").await;
    }
}
