//! The objects of MQ that have no counterpart here, and what takes their place.

/// Keywords of objects, and why commands about them are refused.
const OBJECTS: &[(&[&str], &str)] = &[
    (
        &["QALIAS", "QA", "QREMOTE", "QR", "QMODEL", "QM"],
        "there are only local queues here; put to the queue itself, or to QUEUE@MANAGER",
    ),
    (
        &["QMGR"],
        "the queue manager's settings are in oncue.toml; see \"oncue config show\"",
    ),
    (
        &["AUTHREC", "AUTHINFO", "CHLAUTH", "SECURITY", "POLICY"],
        "rights are not brought over; give them with \"oncue token create\"",
    ),
    (
        &[
            "LISTENER", "LSTR", "SERVICE", "TOPIC", "SUB", "NAMELIST", "NL", "COMMINFO",
            "STGCLASS", "STC", "CFSTRUCT", "BUFFPOOL", "PSID",
        ],
        "there is no such object here; only QLOCAL, PROCESS and CHANNEL",
    ),
];

/// Why there is no such object, if the keyword names one of MQ's.
pub(super) fn why_not(keyword: &str) -> Option<&'static str> {
    let found = OBJECTS.iter().find(|(words, _)| words.contains(&keyword));
    found.map(|(_, why)| *why)
}
