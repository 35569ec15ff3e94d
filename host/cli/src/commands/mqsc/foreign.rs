//! Lists the MQ object types that oncue does not support, with the alternative to each.

/// The IBM MQ object types that oncue does not support. Each entry holds their MQSC keywords and
/// the error message to show.
const OBJECTS: &[(&[&str], &str)] = &[
    (
        &["QALIAS", "QA", "QREMOTE", "QR", "QMODEL", "QM"],
        "oncue has only local queues; put directly to the target queue, or to QUEUE@MANAGER for a \
         remote queue",
    ),
    (
        &["QMGR"],
        "the queue manager's settings are in oncue.toml; see \"oncue config show\"",
    ),
    (
        &["AUTHREC", "AUTHINFO", "CHLAUTH", "SECURITY", "POLICY"],
        "IBM MQ permissions are not imported; grant permissions with \"oncue token create\"",
    ),
    (
        &[
            "LISTENER", "LSTR", "SERVICE", "TOPIC", "SUB", "NAMELIST", "NL", "COMMINFO",
            "STGCLASS", "STC", "CFSTRUCT", "BUFFPOOL", "PSID",
        ],
        "oncue supports only the object types QLOCAL, PROCESS and CHANNEL",
    ),
];

/// Returns the refusal message if `keyword` is an unsupported MQ object type.
pub(super) fn why_not(keyword: &str) -> Option<&'static str> {
    let found = OBJECTS.iter().find(|(words, _)| words.contains(&keyword));
    found.map(|(_, why)| *why)
}
