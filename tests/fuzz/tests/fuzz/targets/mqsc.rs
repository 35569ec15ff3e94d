//! IBM MQ MQSC scripts.

use oncue_cli::fuzzing::rewrite_mqsc;

use crate::harness::{Format, Fuzzer};

#[test]
fn a_command_means_the_same_when_it_is_spelled_out_or_has_other_line_ends() {
    Fuzzer::new("mqsc", Format::Text, 1000).run(|input| {
        let script = String::from_utf8_lossy(input);
        let commands = rewrite_mqsc(&script);
        assert_eq!(rewrite_mqsc(&script.replace('\n', "\r\n")), commands);
        // Writing a long command out in full could take it past the length limit.
        for command in commands
            .iter()
            .flatten()
            .filter(|command| command.len() < 32 << 10)
        {
            assert_eq!(rewrite_mqsc(command), [Ok(command.clone())]);
        }
        commands
            .into_iter()
            .try_for_each(|command| command.map(drop))
    });
}
