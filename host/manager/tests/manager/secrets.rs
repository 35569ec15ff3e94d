//! Secrets are masked when they are encoded, truncated, compressed or used as names.

use std::io::Read as _;

use flate2::bufread::{GzDecoder, GzEncoder};
use oncue_manager::contract::port::GetOptions;
use oncue_manager::contract::recording::{Answer, Blob, BodyEnd, Call, HttpResponse};
use oncue_manager::contract::secrets::SecretMatcher;
use oncue_manager::tasks::TaskSession;
use pollster::block_on;
use serde_json::json;

use crate::replay::recorded;
use crate::values::{plain, trapped};

const SECRET: &str = "open/ä &'\\+%41😀sesame";

const ENCODED: [&str; 9] = [
    SECRET,
    "open/%c3%a4%20%26'%5C%2b%2541%F0%9F%98%80sesame",
    "open%2F%C3%A4+%26%27%5C%2B%2541%F0%9F%98%80sesame",
    "open%252Fä%2B%2526'%255C%252B%252541😀sesame",
    r"open\/\u00e4 \u0026'\\+%41\ud83d\ude00sesame",
    r"open/\xc3\xa4 &\'\\+%41\xf0\x9f\x98\x80sesame",
    r"open/\xe4 &\'\\+%41\U0001f600sesame",
    r"open\/%C3%A4+%26'%5C%2B%2541\u{1f600}sesame",
    r"open&#x2F;&#228; &amp;&apos;\+%41😀sesame",
];

fn matcher(secret: &str) -> SecretMatcher {
    let mut matcher = SecretMatcher::default();
    matcher.add(secret, "*");
    matcher
}

fn masked(secret: &str, text: &str) -> String {
    let mut text = text.to_owned();
    matcher(secret).mask_reason(&mut text);
    text
}

#[test]
fn an_encoded_secret_is_masked_and_the_surrounding_text_is_kept() {
    for form in ENCODED {
        assert_eq!(
            masked(SECRET, &format!(r"%20\n{form}&lt;%")),
            r"%20\n*&lt;%"
        );
    }
    assert_eq!(
        masked("swordfish", "Basic c3dvcmRmaXNoOg%3D%3D."),
        "Basic *."
    );
    assert_eq!(masked("swordfish", "Basic OnN3b3JkZmlzaA=="), "Basic O*");
    assert_eq!(masked("swordfish", "Basic dTpzd29yZGZpc2g="), "Basic dT*");
}

#[test]
fn a_truncated_secret_is_masked() {
    for form in ENCODED {
        for (end, _) in form.char_indices().skip(4) {
            assert_eq!(masked(SECRET, &format!("a {}...", &form[..end])), "a *...");
        }
    }
    assert_eq!(masked(SECRET, "open... still open"), "open... still open");
    assert_eq!(
        matcher("open/sesame+1").leading_fragment(b"Fsesame%2B1 a"),
        11
    );
    assert_eq!(
        matcher(SECRET).mask_truncated(b"open/next", &[5]).unwrap(),
        b"*next"
    );
}

fn respond(task: &TaskSession, encoding: &'static str, body: &[u8]) {
    respond_with(task, ("content-encoding", encoding), body);
}

fn respond_with(task: &TaskSession, (name, value): (&str, &'static str), body: &[u8]) {
    let response = HttpResponse {
        after: 0,
        status: 200,
        headers: vec![(name.to_owned(), Blob(value.into()))],
        body: vec![(0, Blob(body.to_vec().into()))],
        end: BodyEnd::Complete,
    };
    let slot = task.record_call(Call::Http {
        method: "GET".to_owned(),
        url: "/".to_owned(),
    });
    task.record_answer(slot.expect("room"), Answer::Response(response.into()));
}

#[test]
fn names_and_form_encoded_or_nested_tokens_are_masked() {
    let recording = recorded(&["a"], |task| {
        task.hide(vec![("key".to_owned(), "open-sesame".to_owned())]);
        task.put(plain("open-sesame", "")).unwrap_err();
        respond(task, "identity", b"access_token=first%2Fsesame&a=b");
        respond(task, "identity", br#"[{"a":{"id_token" : "second-sesame"}"#);
        trapped()
    });
    let json = json!(recording);
    assert!(!json.to_string().contains("sesame"), "{json}");
    assert_eq!(json["calls"][0]["queue"], "oncue-secret-key");
}

#[test]
fn credentials_are_recognised_by_the_same_names_as_in_a_saved_case() {
    let recording = recorded(&["a"], |task| {
        let body = br#"{"accessToken":"first-sesame","client_secret":"second-sesame"}"#;
        respond_with(task, ("x-auth-token", "third-sesame"), body);
        respond_with(task, ("location", "http://u:fourth%2Fsesame@a/b"), b"");
        respond(task, "identity", b"token_type=ordinary&sig=fifth-sesame");
        trapped()
    });
    let json = json!(recording).to_string();
    assert!(!json.contains("sesame"), "{json}");
    assert!(json.contains("token_type=ordinary"), "{json}");
    assert!(json.contains("http://u:oncue-secret-received-"), "{json}");
}

#[test]
fn strings_in_an_array_or_object_that_is_named_like_a_credential_are_masked() {
    let recording = recorded(&["a"], |task| {
        for body in [
            r#"{"token": ["first-sesame", {"a": "]second-sesame"}], "b": ["kept-0001"]}"#,
            r#"{"token":{"expires_at":"kept-0002","result":"approved","value":"third-sesame"}}"#,
            r#"{"SecretString":"{\"password\":{\"new\":\"fourthsesame\"}}"}"#,
            r#"{"api_keys":["fifth-sesame"#,
        ] {
            respond(task, "identity", body.as_bytes());
        }
        trapped()
    });
    let json = json!(recording).to_string();
    assert!(!json.contains("sesame"), "{json}");
    for kept in ["kept-0001", "kept-0002", "approved"] {
        assert!(json.contains(kept), "{json}");
    }
}

#[test]
fn ordinary_values_in_fields_that_are_named_like_credentials_are_kept() {
    let recording = recorded(&["approved cart-4711"], |task| {
        block_on(task.get(GetOptions::default())).unwrap();
        respond_with(task, ("x-authorization", "NOT_REQUIRED"), b"");
        let words = br#"{"authorization":"approved","token":"Ethereum","paidToken":"ethereum"}"#;
        respond(task, "identity", words);
        respond(task, "identity", b"cart_token=cart-4711&token=usd-coin-2");
        task.record_call(Call::Sql {
            database: None,
            statement: "SELECT price('usd-coin-2')".to_owned(),
        });
        trapped()
    });
    let json = json!(recording).to_string();
    assert!(!json.contains("oncue-secret-"), "{json}");
}

#[test]
fn passwords_are_masked_even_if_they_are_words_or_occur_in_the_input() {
    let recording = recorded(&["opensesame"], |task| {
        block_on(task.get(GetOptions::default())).unwrap();
        for body in [
            "password=opensesame&clientSecret=firstsesame&access_token=secondsesame",
            "http://u:thirdsesame@a/b?token=mixedCasesesame&sig=averylongsinglecasesesame",
        ] {
            respond(task, "identity", body.as_bytes());
        }
        trapped()
    });
    let json = json!(recording).to_string();
    assert!(!json.contains("sesame"), "{json}");
}

#[test]
fn a_listing_with_many_token_fields_is_kept_and_leaves_room_for_oauth_tokens() {
    let recording = recorded(&["a"], |task| {
        let fields: Vec<String> = (0..200)
            .map(|n| format!("cart_token=cart-{n:03}"))
            .collect();
        respond(task, "identity", fields.join("&").as_bytes());
        respond(task, "identity", br#"{"refreshToken":"open-sesame"}"#);
        trapped()
    });
    let json = json!(recording).to_string();
    assert!(json.contains("cart-199"), "{json}");
    assert!(json.contains("refreshToken"), "{json}");
    assert!(!json.contains("sesame"), "{json}");
}

#[test]
fn a_compressed_response_is_masked_or_omitted() {
    let recording = recorded(&["a"], |task| {
        let (plain, mut gzip) = (&b"access_token=open-sesame"[..], Vec::new());
        GzEncoder::new(plain, flate2::Compression::best())
            .read_to_end(&mut gzip)
            .unwrap();
        respond(task, "gzip", &gzip);
        respond(task, "gzip", &gzip[..gzip.len() - 9]);
        respond(task, "br", &gzip);
        trapped()
    });
    let Answer::Response(response) = &recording.calls[0].answer else {
        panic!("{recording:?}")
    };
    let body = std::io::read_to_string(GzDecoder::new(&response.body[0].1.0[..]));
    assert_eq!(body.unwrap(), "access_token=oncue-secret-received-1");
    for index in [1, 2] {
        let response = &json!(recording.calls[index].answer)["response"];
        assert_eq!(
            json!([response["body"], response["end"]]),
            json!([[], "unknown"])
        );
    }
}

#[test]
fn a_token_ends_at_its_delimiter_or_at_the_length_limit() {
    let recording = recorded(&["a"], |task| {
        for body in [
            r#""id_token":"open\q\"sesame","a":1"#.to_owned(),
            r"id_token=first-sesame\u0026id_token=second-sesame".to_owned(),
            format!(r#""id_token":"y{}tail"#, "x".repeat((16 << 10) - 1)),
            "access_token=".repeat(200) + "sesame",
        ] {
            respond(task, "identity", body.as_bytes());
        }
        trapped()
    });
    let masked = [
        r#""id_token":"*1","a":1"#,
        r"id_token=*2\u0026id_token=*3",
        r#""id_token":"*4tail"#,
        "access_token=*5",
    ];
    for (index, expected) in masked.into_iter().enumerate() {
        let Answer::Response(response) = &recording.calls[index].answer else {
            panic!("{recording:?}")
        };
        let expected = expected.replace('*', "oncue-secret-received-");
        assert_eq!(response.body[0].1.0, expected);
    }
}

#[test]
fn credentials_in_nested_json_and_in_xml_are_masked() {
    fn nested(password: &str) -> String {
        let secret = json!({"password": password, "user": "ordinary-user"});
        json!({"SecretString": secret.to_string()}).to_string()
    }
    fn xml(token: &str) -> String {
        format!("<a><SessionToken>{token}</SessionToken>ordinary-text</a>")
    }
    let recording = recorded(&["a"], |task| {
        respond(task, "identity", nested("open\"sesame\\x").as_bytes());
        respond(task, "identity", xml("second/sesame").as_bytes());
        trapped()
    });
    let masked = [
        nested("oncue-secret-received-1"),
        xml("oncue-secret-received-2"),
    ];
    for (index, expected) in masked.into_iter().enumerate() {
        let Answer::Response(response) = &recording.calls[index].answer else {
            panic!("{recording:?}")
        };
        assert_eq!(response.body[0].1.0, expected);
    }
}
