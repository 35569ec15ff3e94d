//! The `lease` commands, which acknowledge, return or extend messages leased by `get --keep`.

use oncue_api_types::client::Extended;
use oncue_api_types::{ExtendRequest, NackRequest};
use oncue_core::quantity::format_millis;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::time::format_timestamp;

use super::{Context, done};
use crate::args::messages::{ExtendArgs, LeaseCommand, NackArgs, TokenArgs};
use crate::client::{Request, decode};

/// Runs a `lease` subcommand, sending one request per lease token in the order given.
pub(super) fn run(context: &Context, command: &LeaseCommand) -> Result<(), Failure> {
    match command {
        LeaseCommand::Ack(args) => ack(context, args),
        LeaseCommand::Nack(args) => nack(context, args),
        LeaseCommand::Extend(args) => extend(context, args),
    }
}

fn ack(context: &Context, args: &TokenArgs) -> Result<(), Failure> {
    for token in &args.token {
        let sentence = format!("lease {token}: the message is acknowledged");
        context.perform(Request::post(&["leases", token, "ack"]), &sentence)?;
    }
    Ok(())
}

fn nack(context: &Context, args: &NackArgs) -> Result<(), Failure> {
    let fields = NackRequest {
        reason: args.reason.clone(),
        delay: args.delay.map(format_millis),
    };
    for token in &args.tokens.token {
        let request = Request::post(&["leases", token, "nack"]).json(&fields);
        let sentence = format!("lease {token}: the message was returned to its queue");
        context.perform(request, &sentence)?;
    }
    Ok(())
}

fn extend(context: &Context, args: &ExtendArgs) -> Result<(), Failure> {
    let fields = ExtendRequest {
        lease: Some(format_millis(args.lease)),
    };
    for token in &args.tokens.token {
        let request = Request::post(&["leases", token, "extend"]).json(&fields);
        let answer = context.client.ask(request)?;
        let until = format_timestamp(decode::<Extended>(&answer)?.until);
        done(
            context,
            &answer,
            &format!("lease {token}: extended until {until}"),
        )?;
    }
    Ok(())
}
