//! Lists the MQ object types that oncue does not support, with the alternative to each.

/// The keywords of unsupported MQ object types, with the message for refusing them.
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

/// Returns the refusal message if `keyword` is an unsupported MQ object type.
pub(super) fn why_not(keyword: &str) -> Option<&'static str> {
    let found = OBJECTS.iter().find(|(words, _)| words.contains(&keyword));
    found.map(|(_, why)| *why)
}
