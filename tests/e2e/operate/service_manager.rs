//! The notifications that a host sends to a service manager such as systemd.

use super::path_of;
use crate::host::Dirs;

#[test]
fn a_service_manager_is_told_that_the_host_is_ready_alive_and_stopping() {
    let home = Dirs::new();
    let path = home.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).expect("a socket");
    socket
        .set_read_timeout(Some(std::time::Duration::from_secs(120)))
        .expect("a timeout");
    let told = |wanted: &str| {
        let mut buffer = [0; 4_096];
        loop {
            let length = socket.recv(&mut buffer).expect("the host tells");
            let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
            if text.lines().any(|line| line == wanted) {
                return;
            }
        }
    };
    let environment = [
        ("NOTIFY_SOCKET", path_of(&path)),
        ("WATCHDOG_USEC", "300000"),
    ];
    let host = home.start_with(&[], &environment);
    told("READY=1");
    told("WATCHDOG=1");
    told("WATCHDOG=1");
    host.signal("TERM");
    told("STOPPING=1");
    assert_eq!(host.wait().0, 0);
}
