//! A multipart form on a gated path has one reading, or is refused.

use super::*;

const TYPE: &str = "multipart/form-data; boundary=b";
const DISPOSITION: &str = "Content-Disposition: form-data";

fn form(head: &str) -> String {
    format!("--b\r\n{head}\r\n\r\nhunter2\r\n--b--\r\n")
}

fn body_shown(content_type: &str, body: &str) -> Value {
    let sent = ("DELETE /workspaces/w1", &[("content-type", content_type)][..], body);
    context(&policy(ROUTES), sent)["request"]["body"].clone()
}

#[test]
fn boundary_ends_at_the_next_parameter() {
    let body = form(&format!("{DISPOSITION}; name=\"role\""));
    assert_eq!(body_shown(&format!("{TYPE}; charset=utf-8"), &body), body_shown(TYPE, &body));
}

#[test]
fn secret_is_hidden_in_each_usual_form_of_a_part() {
    for head in [
        format!("Content-Type: text/plain\r\n{DISPOSITION}; name=password"),
        format!("{DISPOSITION}; name=\"password\"; filename=\"\""),
        format!("{DISPOSITION}; name=\"password\"; filename=\"é (1).txt\"\r\nContent-Length: 7"),
    ] {
        assert!(!body_shown(TYPE, &form(&head)).as_str().unwrap().contains("hunter2"), "{head}");
    }
}

#[test]
fn ambiguous_form_is_refused_only_on_a_gated_path() {
    let named = format!("{DISPOSITION}; name=a");
    let policy = policy(ROUTES);

    for (content_type, body) in [
        ("multipart/form-data", form(&named)),
        ("multipart/form-data; boundary=b; boundary=b", form(&named)),
        (TYPE, form(&format!("{named}; name=a"))),
        (TYPE, form(&format!("{named}\r\n{named}"))),
        (TYPE, form(&format!("{named}\r\nContent-Transfer-Encoding: base64"))),
        (TYPE, form(&format!("{DISPOSITION}; name*=utf-8''a"))),
        (TYPE, form(&named).replace('\r', "")),
        ("multipart/form-data; boundary=c", form(&named)),
        (TYPE, form(&named).replace("hunter2", "1\n--b\n")),
        (TYPE, form(&named) + "epilogue"),
        ("multipart/form-data; boundary=\"b c\"", form(&named).replace("--b", "--b c")),
        (TYPE, form(&format!("{named}\r\nContent-Type: text/plain; name=a"))),
    ] {
        let headers = [("content-type", content_type)];
        assert_eq!(brief(&policy, ("DELETE /workspaces/w1", &headers, &body)), "400", "{body}");
        assert_eq!(brief(&policy, ("POST /open/file", &headers, &body)), "allow", "{body}");
    }
}

#[test]
fn name_hides_no_part_of_a_batch() {
    let batch = form(&format!("{DISPOSITION}; name=password"));
    assert!(body_shown("multipart/mixed; boundary=b", &batch).to_string().contains("hunter2"));
}

#[test]
fn gated_path_is_found_in_a_malformed_form() {
    let body = form(DISPOSITION).replace("hunter2", "/orgs/o/secrets") + "epilogue";
    assert_eq!(brief(&policy(ROUTES), ("POST /open/a", &[("content-type", TYPE)], &body)), "400");
    let text = body.replace("/orgs", "See this page:\r\n/orgs");
    assert_eq!(brief(&policy(ROUTES), ("POST /open/a", &[("content-type", TYPE)], &text)), "allow");
}
