//! Parts of a move that wait in the network, as they do while the destination is suspended.

use oncue_manager::contract::home::{HomeRequest, MoveStep};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::transfer::Transfer;

use super::{A, B, Net, to};

fn is_sending_part(net: &mut Net) -> bool {
    net.poll_tasks(A, 0);
    net.wires[A].requests.lock().iter().any(|(_, request, _)| {
        let home = Transfer::from_wire(request).unwrap().home;
        matches!(home, Some(HomeRequest::Step(_, _, MoveStep::Part(..))))
    })
}

#[test]
fn a_delayed_part_does_not_extend_an_expiry() {
    let mut net = Net::new();
    for expiry in [60_000, 600_000] {
        let options = PutOptions {
            expiry: Some(expiry),
            ..PutOptions::default()
        };
        net.at[A].put_with("q", "m", options);
    }
    net.order(A, to(B)).unwrap();
    net.until(is_sending_part);
    net.at[B].advance(120_000);
    net.finish();
    assert_eq!([(); 2].map(|()| net.get(B).unwrap().len()), [1, 0]);
}
