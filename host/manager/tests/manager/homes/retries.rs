//! A handler's retry queue is at another queue manager.

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::outcome::CallEnd;
use oncue_manager::contract::port::Got;

use super::{A, B, Net};
use crate::channels::DEAD;
use crate::declared::declare;
use crate::values::name;

#[test]
fn a_retry_that_cannot_return_from_another_manager_becomes_a_dead_letter() {
    for exchange in ["", "amq.topic"] {
        let mut net = Net::new();
        let arguments = [
            ("x-message-ttl", Integer(2_000)),
            ("x-dead-letter-exchange", Text(exchange)),
        ];
        declare(&mut net.at[B], "retry", &arguments);
        net.at[A].trigger_plugin("p", &[("grants.put", "*")], &[("q", &[])]);
        net.at[A].put("q", "payment");
        let task = net.at[A].task_of("q");
        let Got::Message(input) = net.at[A].get(&task) else {
            panic!("a message is there");
        };
        task.forward(&input, &name("retry@b")).unwrap();
        net.at[A].end(&task, CallEnd::Ok);
        net.run(10);
        assert_eq!(net.at[B].bodies(DEAD), ["payment"]);
    }
}
