//! Commands that wait for an operation on a whole queue, tested against a slow mock host.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};

fn answer(mut connection: TcpStream, json: &str) {
    let length = json.len();
    let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}");
    write!(connection, "{head}\r\n\r\n{json}").unwrap();
}

/// Clears a queue of a host that answers so many looks at it, a second apart, and then the clear
/// or nothing at all.
fn clear(looks: usize, is_answered: bool) -> Output {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let _host = std::thread::spawn(move || {
        let accept = || {
            let (connection, _) = listener.accept().unwrap();
            BufReader::new(&connection)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            connection
        };
        let clear = accept();
        for _ in 0..looks {
            answer(accept(), r#"{"depth": 70}"#);
        }
        if is_answered {
            answer(clear.try_clone().unwrap(), r#"{"cleared": 90}"#);
        }
        clear
    });
    Command::new(env!("CARGO_BIN_EXE_oncue"))
        .args([
            "queue",
            "clear",
            "q",
            "--yes",
            "--timeout",
            "2s",
            "--url",
            &url,
        ])
        .output()
        .unwrap()
}

#[test]
fn a_clear_is_waited_for_past_the_timeout_and_shows_its_progress() {
    let output = clear(3, true);
    assert!(output.status.success(), "{output:?}");
    let said = format!("{output:?}");
    assert!(said.contains("Ctrl-C does not stop this"), "{said}");
    assert!(
        said.contains("70 messages left") && said.contains("90 messages removed"),
        "{said}"
    );
}

#[test]
fn a_command_that_loses_sight_of_a_clear_says_that_it_goes_on() {
    let output = clear(0, false);
    assert_eq!(output.status.code(), Some(5), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("it continues clearing"),
        "{output:?}"
    );
}

#[test]
fn an_empty_detail_is_refused_before_any_host_is_asked() {
    for command in [
        &["dlq", "discard", "--yes"][..],
        &["dlq", "redrive"],
        &["redrive"],
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_oncue"))
            .args(command)
            .args(["--detail", "", "--url", &crate::closed_port::url()])
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("--detail is empty"),
            "{output:?}"
        );
    }
}
